//! The exports of ABI 1, and those for the build.

#![allow(unsafe_code)]

use balsa_sdk::private::{
    enter, enter_answer, enter_configure, enter_edit, enter_failed, enter_init, enter_migrate,
    input,
};

use crate::js::engine;
use crate::natives::{effects, methods};
use crate::{build, definition, edit};

macro_rules! exports {
    ($($name:ident($($input:ident),*) $(-> $output:ty)? = $body:expr;)+) => {$(
        #[unsafe(no_mangle)]
        extern "C" fn $name($($input: u32),*) $(-> $output)? {
            $body
        }
    )+};
}

fn sdk() -> &'static balsa_sdk::collections::private::Module {
    &definition::get().sdk
}

exports! {
    balsa_abi_1() = {};
    balsa_call(method, len) -> u32 = enter(method, len, methods::dispatch);
    balsa_init() -> u32 = enter_init(|ctx| sdk().run_init(ctx));
    balsa_migrate(len) -> u32 = enter_migrate(len, |ctx, from| sdk().run_migrate(ctx, from));
    balsa_configure() -> u32 = enter_configure(|ctx| sdk().run_configure(ctx));
    balsa_alarm() -> u32 = enter_init(|ctx| sdk().run_alarm(ctx));
    balsa_alarm_failed(len) -> u32 = enter_failed(len, |ctx, why| sdk().run_alarm_failed(ctx, why));
    balsa_backfill(len) -> u32 = enter_answer(len, |ctx, token| sdk().run_step(ctx, token));
    balsa_answer(len) -> u32 = enter_answer(len, effects::answer);
    balsa_edit(len) -> u32 = enter_edit(len, edit::run);
    balsa_check() -> u32 = enter_init(|ctx| sdk().run_check(ctx));
    balsa_check_effects(len) -> u32 = enter_answer(len, effects::check);
    build_compile(len) = build::compile(&input(len));
    build_describe(len) = build::describe(input(len));
}

/// # Safety
/// The input is the output of `build_compile`.
#[unsafe(no_mangle)]
unsafe extern "C" fn build_load(len: u32) {
    build::load(|| {
        let bytecode = input(len);
        // SAFETY: the caller guarantees it.
        let result = unsafe { engine::run(&bytecode) };
        build::erase(bytecode);
        result
    });
}
