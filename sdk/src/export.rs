//! Macros that generate the exports and the metadata section of ABI 1.

/// Includes the code that `balsa_build::compile` generated in a build script for a protobuf
/// package.
#[macro_export]
macro_rules! include_proto {
    ($package:literal) => {
        include!(concat!(env!("OUT_DIR"), "/", $package, ".rs"));
    };
}

/// Exports the services of a module:
/// `export!(KvStoreServer<Kv>, AdminServer<Kv>, collections = COLLECTIONS)`.
///
/// List every service of the module's `.proto` files once, in any order. The compiler reports
/// missing ones. These functions are optional:
///
/// - `init = f` with `fn f(ctx: &mut Context) -> Result<(), Status>` runs when the module's name is
///   activated for the first time, with an empty state.
///
/// - `configure = c` with `fn c(ctx: &mut Context) -> Result<(), Status>` runs whenever a
///   version is activated, after `init` or `migrate`, and whenever the module's
///   [`Config`](crate::Config) changes. An error refuses that activation or change.
///
/// - `invariant = i` with `fn i(ctx: &View) -> Result<(), Status>` returns an error if the state is
///   wrong. `balsa module fuzz` searches for calls that lead to one. No client waits for it, so
///   it can read all rows. The leader runs it on a copy, in the trial of a new version.
///
/// - `effects_invariant = e` with `fn e(ctx: &View, effects: &Effects) -> Result<(), Status>` also
///   sees [all that the module has sent](crate::effects::Effects). Only test hosts run it.
///
/// `limits = LIMITS` declares the [`Limits`](crate::Limits) that the module needs.
///
/// `collections = COLLECTIONS` declares what the module [stores](mod@crate::collections).
///
/// `editable = true` lets operators import and correct the rows of those collections. Indexes and
/// feeds follow, but no method runs, and so none of its checks.
///
/// `handlers = [CHARGED, MAILED]` lists the [handlers](crate::effects::Handler) of its effects.
///
/// `shares_index = true` lets other modules run several commands of this one in one log entry. Its
/// ids and versions then cannot be [log indexes](crate::View::index).
///
/// `metadata = ["x-tenant"]` names the [metadata](crate::View::metadata) of requests that the
/// module reads.
///
/// `init` and `migrate` run before any call, on every node at one log index. If they fail, panic,
/// or exceed a limit of fuel or writes, their writes are undone, the previous module stays active,
/// and the operator sees the error.
///
/// In native builds, the macro exports no symbol. It defines `pub const BALSA_EXPORTS`, for
/// [`Host::of`](crate::testing::Host::of).
///
/// # Low-level functions
///
/// These also work in a module without `collections`. With `collections`, prefer the type that each
/// item names.
///
/// - `migrate = g` with `fn g(ctx: &mut Context, from: Version) -> Result<(), Status>` runs
///   whenever this module takes over the state of another one, so it runs again for each build.
///   `from` is that module's [`Version`](crate::Version), which can be newer than this one's. A
///   [`Migration`](crate::collections::Migration) runs only once.
///
/// - `backfill = k` with `fn k(ctx: &mut Context, token: Bytes) -> Result<Bytes, Status>` is a step
///   of a long migration: see [`Context::start_backfill`](crate::Context::start_backfill).
///   [`Migration::in_steps`](crate::collections::Migration::in_steps) takes the same function, and
///   runs its steps only once.
///
/// - `alarm = h` with `fn h(ctx: &mut Context) -> Result<(), Status>` runs at the time that the
///   module has set with [`Context::alarm_at`](crate::Context::alarm_at) or a
///   [`Schedule`](crate::Schedule). Nodes refuse a module that sets alarms without this function. A
///   module has one alarm, but can have many [`Timer`](crate::Timer)s.
#[macro_export]
macro_rules! export {
    ($($part:tt)+) => {
        $crate::export_parts!([] [] [] $($part)+);
    };
}

/// Sorts the arguments of `export!` into services, functions and collections.
#[doc(hidden)]
#[macro_export]
macro_rules! export_parts {
    ([] $functions:tt $collections:tt) => {
        compile_error!(
            "export! lists no service: give it the server of each, as in \
             export!(CounterServer<MyCounter>)"
        );
    };
    ([$first:ty, $($server:ty,)*] $functions:tt $collections:tt) => {
        $crate::export_module!($first, [$first, $($server,)*] $functions $collections);
    };
    ($servers:tt $functions:tt [] collections = $collections:expr $(, $($rest:tt)*)?) => {
        $crate::export_parts!($servers $functions [$collections] $($($rest)*)?);
    };
    ($servers:tt $functions:tt $stored:tt editable = false $(, $($rest:tt)*)?) => {
        $crate::export_parts!($servers $functions $stored $($($rest)*)?);
    };
    ($servers:tt [$($known:tt)*] $stored:tt editable = true $(, $($rest:tt)*)?) => {
        $crate::export_parts!($servers [$($known)* editable = (),] $stored $($($rest)*)?);
    };
    ($servers:tt $functions:tt $stored:tt editable = $($rest:tt)*) => {
        compile_error!("`editable` is the word `true` or `false`");
    };
    ($servers:tt [$($known:tt)*] $stored:tt handlers = $list:tt $(, $($rest:tt)*)?) => {
        $crate::export_handlers!(tags $list);
        $crate::export_parts!(
            $servers [$($known)* handlers = $crate::export_handlers!($list),] $stored $($($rest)*)?
        );
    };
    ($servers:tt [$($known:tt)*] $stored:tt $name:ident = $function:expr $(, $($rest:tt)*)?) => {
        $crate::export_parts!($servers [$($known)* $name = $function,] $stored $($($rest)*)?);
    };
    ([$($server:ty,)*] $functions:tt $stored:tt $next:ty $(, $($rest:tt)*)?) => {
        $crate::export_parts!([$($server,)* $next,] $functions $stored $($($rest)*)?);
    };
}

/// Checks the list of services and, for wasm, generates the exports.
#[doc(hidden)]
#[macro_export]
macro_rules! export_module {
    ($first:ty, [$($server:ty,)+] $functions:tt $collections:tt) => {
        $crate::export_native!([$($server,)+] $functions $collections);

        const _: () = {
            const MODULE: $crate::private::Module = <$first as $crate::Service>::MODULE;
            const _: () = $crate::private::check(
                &[$(<$server as $crate::Service>::NAME),+],
                MODULE.services,
            );

            #[cfg_attr(not(target_arch = "wasm32"), allow(dead_code))]
            fn dispatch(
                context: &mut $crate::Context,
                method: u32,
                input: $crate::Bytes,
            ) -> ::core::result::Result<$crate::Reply, $crate::Status> {
                balsa_enter();
                $(
                    let position = method.wrapping_sub(<$server as $crate::Service>::FIRST);
                    if (position as usize) < <$server as $crate::Service>::METHODS.len() {
                        return <$server as $crate::Service>::call(context, position, input);
                    }
                )+
                ::core::result::Result::Err($crate::private::unknown_method())
            }

            #[cfg(target_arch = "wasm32")]
            #[inline(always)]
            fn balsa_register() {
                $crate::export_handlers!(register $functions);
            }

            $crate::export_metadata!(MODULE);
            $crate::export_wasm!(balsa_call(method, input_len) => enter(dispatch));
            $crate::export_functions!($functions $collections);
        };
    };
}

/// Lists the handlers, or finds them among the functions and registers them for this call.
#[doc(hidden)]
#[macro_export]
macro_rules! export_handlers {
    ([$($handler:expr),* $(,)?]) => {{
        const BALSA_HANDLERS: $crate::effects::private::Handlers = &[$($handler.listed()),*];
        const _: $crate::effects::private::Handlers =
            $crate::effects::private::distinct(BALSA_HANDLERS);
        BALSA_HANDLERS
    }};
    (tags [$($handler:expr),* $(,)?]) => {
        #[cfg(target_arch = "wasm32")]
        const _: () = {
            #[allow(unused_imports)]
            use $crate::collections::private::Unnamed as _;
            const BALSA_TAGS: &[[$crate::collections::Collection; 2]] = &[$([
                $handler.tag($crate::collections::private::name_of(&|| {
                    $crate::collections::private::probe(&$handler).value_type()
                })),
                $handler.answer($crate::collections::private::name_of(&|| {
                    $crate::collections::private::probe(&$handler.body_type()).value_type()
                })),
            ]),*];

            // The linker joins it with the rest of the section.
            #[allow(unsafe_code)]
            #[used]
            #[unsafe(link_section = "balsa.module")]
            static BALSA_TAG_TYPES: [u8; $crate::effects::private::tags_len(BALSA_TAGS)] =
                $crate::effects::private::tags(BALSA_TAGS);
        };
    };
    (register [$($name:ident = $function:expr,)*]) => {
        $($crate::export_handlers!($name = $function);)*
    };
    (handlers = $handlers:expr) => {
        $crate::effects::private::register($handlers);
    };
    ($name:ident = $function:expr) => {};
}

/// Exports the functions. With collections, the SDK has its own, which call them.
#[doc(hidden)]
#[macro_export]
macro_rules! export_functions {
    ([$($name:ident = $function:expr,)*] []) => {
        #[cfg_attr(not(target_arch = "wasm32"), allow(dead_code))]
        fn balsa_enter() {}

        $($crate::export_function!($name = $function);)*
    };
    ([$($name:ident = $function:expr,)*] [$collections:expr]) => {
        // Only `balsa_edit` refers to the editors, so other modules do not contain them.
        static BALSA_COLLECTIONS: $crate::collections::Collections = $collections.with_editors(&[]);
        #[allow(dead_code)]
        const BALSA_EDITED: &$crate::collections::Collections = &$collections;
        const BALSA_DECLARED: $crate::collections::private::Module =
            $crate::collections::private::Module::new(&BALSA_COLLECTIONS, env!("CARGO_PKG_VERSION"))
                $(.$name($function))*;

        #[cfg_attr(not(target_arch = "wasm32"), allow(dead_code))]
        fn balsa_enter() {
            BALSA_DECLARED.enter();
        }

        // The linker joins it with the rest of the section.
        #[cfg(target_arch = "wasm32")]
        #[allow(unsafe_code)]
        #[used]
        #[unsafe(link_section = "balsa.module")]
        static BALSA_DECLARATION: [u8; $collections.section_len()] = $collections.section();

        $crate::export_function!(init = |ctx| BALSA_DECLARED.run_init(ctx));
        $crate::export_function!(migrate = |ctx, from| BALSA_DECLARED.run_migrate(ctx, from));
        $crate::export_function!(alarm = |ctx| BALSA_DECLARED.run_alarm(ctx));
        $crate::export_function!(
            BALSA_FAILED: Failed = |ctx, why| BALSA_DECLARED.run_alarm_failed(ctx, why);
            balsa_alarm_failed(len) => enter_failed
        );
        $crate::export_function!(
            BALSA_CHECK: Init = |ctx| BALSA_DECLARED.run_check(ctx); balsa_check() => enter_init
        );
        // Nodes ignore it unless the module has steps, and so the import `backfill`.
        $crate::export_function!(
            BALSA_STEP: Answered = |ctx, token| BALSA_DECLARED.run_step(ctx, token);
            balsa_backfill(len) => enter_answer
        );
        $($crate::export_functions!($name = $function);)*
        $crate::export_functions!(@unchecked $($name)*);
    };
    // Tells test hosts that `balsa_check` only compares indexes, unless a name is `invariant`.
    (@unchecked invariant $($rest:ident)*) => {};
    (@unchecked $other:ident $($rest:ident)*) => {
        $crate::export_functions!(@unchecked $($rest)*);
    };
    (@unchecked) => {
        #[cfg(target_arch = "wasm32")]
        #[allow(unsafe_code)]
        #[used]
        #[unsafe(link_section = "balsa.no_invariant")]
        static BALSA_NO_INVARIANT: [u8; 1] = [0];
    };
    (handlers = $handlers:expr) => {
        $crate::export_function!(handlers = $handlers);
    };
    (metadata = $names:expr) => {
        $crate::export_function!(metadata = $names);
    };
    (limits = $limits:expr) => {
        $crate::export_function!(limits = $limits);
    };
    (shares_index = $shares:expr) => {
        $crate::export_function!(shares_index = $shares);
    };
    (effects_invariant = $function:expr) => {
        $crate::export_function!(
            effects_invariant = |ctx, effects| {
                let invariant: $crate::private::EffectsInvariant = $function;
                BALSA_DECLARED.run_if_built(ctx, || invariant(ctx, effects))
            }
        );
    };
    (editable = $unit:expr) => {
        $crate::export_function!(
            write_edit = |ctx, edit| {
                balsa_enter();
                BALSA_EDITED.edit(ctx, edit)
            }
        );
    };
    (configure = $function:expr) => {
        $crate::export_function!(configure = |ctx| BALSA_DECLARED.run_configure(ctx));
    };
    ($name:ident = $function:expr) => {};
}

/// Exports an optional function. Two of the same name are a compile error.
#[doc(hidden)]
#[macro_export]
macro_rules! export_function {
    (init = $function:expr) => {
        $crate::export_function!(INIT: Init = $function; balsa_init() => enter_init);
    };
    (migrate = $function:expr) => {
        $crate::export_function!(MIGRATE: Migrate = $function; balsa_migrate(len) => enter_migrate);
    };
    (alarm = $function:expr) => {
        $crate::export_function!(ALARM: Init = $function; balsa_alarm() => enter_init);
    };
    (invariant = $function:expr) => {
        $crate::export_function!(
            BALSA_CHECK: Init = |ctx| {
                let invariant: $crate::private::Invariant = $function;
                invariant(ctx)
            };
            balsa_check() => enter_init
        );
    };
    (effects_invariant = $function:expr) => {
        $crate::export_function!(
            BALSA_CHECK_EFFECTS: Answered =
                |ctx, input| $crate::effects::private::check(ctx, input, $function);
            balsa_check_effects(len) => enter_answer
        );
    };
    (backfill = $function:expr) => {
        $crate::export_function!(
            BACKFILL: Backfill = $function; balsa_backfill(len) => enter_backfill
        );
    };
    (handlers = $handlers:expr) => {
        $crate::export_function!(
            BALSA_ANSWERED: Answered = |ctx, input| {
                balsa_enter();
                $crate::effects::private::answer(ctx, input)
            };
            balsa_answer(len) => enter_answer
        );

        // The linker joins it with the rest of the section.
        #[cfg(target_arch = "wasm32")]
        #[allow(unsafe_code)]
        #[used]
        #[unsafe(link_section = "balsa.module")]
        static BALSA_HANDLER_NAMES: [u8; $crate::effects::private::section_len($handlers)] =
            $crate::effects::private::section($handlers);
    };
    (metadata = $names:expr) => {
        #[cfg_attr(not(target_arch = "wasm32"), allow(dead_code))]
        const METADATA: &[&str] = &$names;

        // The linker joins it with the rest of the section.
        #[cfg(target_arch = "wasm32")]
        #[allow(unsafe_code)]
        #[used]
        #[unsafe(link_section = "balsa.module")]
        static NAMES: [u8; $crate::private::names_len(METADATA)] =
            $crate::private::names_section(METADATA);
    };
    (configure = $function:expr) => {
        $crate::export_function!(
            BALSA_CONFIGURE: Init = $function; balsa_configure() => enter_configure
        );
    };
    (editable = $unit:expr) => {
        compile_error!("`editable = true` needs `collections = ..`");
    };
    // Also for the built-in store, which encodes its own rows.
    (write_edit = $function:expr) => {
        $crate::export_function!(BALSA_EDIT: WriteEdit = $function; balsa_edit(len) => enter_edit);
    };
    (limits = $limits:expr) => {
        // The linker joins it with the rest of the section.
        #[allow(unsafe_code)]
        #[used]
        #[cfg_attr(target_arch = "wasm32", unsafe(link_section = "balsa.module"))]
        static BALSA_LIMITS: [u8; 47] = $crate::Limits::section($limits);
        #[allow(unsafe_code)]
        #[used]
        #[cfg_attr(target_arch = "wasm32", unsafe(link_section = "balsa.module"))]
        static BALSA_STACK: [u8; $crate::Limits::stack_section_len($limits)] =
            *$crate::Limits::stack_section($limits).first_chunk().expect("it is no longer");
    };
    (shares_index = $shares:expr) => {
        // Field 11. The linker joins it with the rest of the section.
        #[allow(unsafe_code)]
        #[used]
        #[cfg_attr(target_arch = "wasm32", unsafe(link_section = "balsa.module"))]
        static BALSA_SHARES_INDEX: [u8; 2] = [11 << 3, if $shares { 1 } else { 0 }];
    };
    ($name:ident = $function:expr) => {
        compile_error!(concat!(
            "export! takes `init = f`, `migrate = g`, `alarm = h`, `backfill = k`, `metadata = \
             [..]`, `configure = c`, `invariant = i`, `effects_invariant = e`, `limits = L`, \
             `handlers = [..]`, `shares_index = true`, `editable = true` and `collections = C`, not `",
            stringify!($name),
            "`"
        ));
    };
    (
        $constant:ident: $type:ident = $function:expr;
        $export:ident $inputs:tt => $enter:ident
    ) => {
        #[cfg_attr(not(target_arch = "wasm32"), allow(dead_code))]
        const $constant: $crate::private::$type = $function;
        $crate::export_wasm!($export $inputs => $enter($constant));
    };
}

/// Generates one export; see `ABI.md`.
#[cfg(target_arch = "wasm32")]
#[doc(hidden)]
#[macro_export]
macro_rules! export_wasm {
    ($export:ident ($($input:ident),*) => $enter:ident($function:ident)) => {
        #[allow(unsafe_code)]
        #[unsafe(no_mangle)]
        extern "C" fn $export($($input: u32),*) -> u32 {
            balsa_register();
            $crate::private::$enter($($input,)* $function)
        }
    };
}

/// Generates the metadata section and the marker of ABI 1.
#[cfg(target_arch = "wasm32")]
#[doc(hidden)]
#[macro_export]
macro_rules! export_metadata {
    ($module:expr) => {
        const NAME: &str = $module.name(env!("CARGO_PKG_NAME"));
        const VERSION: &str = env!("CARGO_PKG_VERSION");

        // ABI 1 reserves these names, and only this macro defines them, once in a module.
        #[allow(unsafe_code)]
        #[used]
        #[unsafe(link_section = "balsa.module")]
        static SECTION: [u8; $module.metadata.len() + NAME.len() + VERSION.len() + 4] =
            $crate::private::section($module.metadata, NAME, VERSION);

        #[allow(unsafe_code)]
        #[unsafe(no_mangle)]
        extern "C" fn balsa_abi_1() {}
    };
}

/// Native builds have no exports.
#[cfg(not(target_arch = "wasm32"))]
#[doc(hidden)]
#[macro_export]
macro_rules! export_wasm {
    ($($part:tt)*) => {};
}

/// Native builds have no metadata section.
#[cfg(not(target_arch = "wasm32"))]
#[doc(hidden)]
#[macro_export]
macro_rules! export_metadata {
    ($($part:tt)*) => {};
}

/// Describes the module for the test host.
#[doc(hidden)]
#[macro_export]
macro_rules! export_native {
    ([$($server:ty,)+] [$($name:ident = $function:expr,)*] [$($collections:expr)?]) => {
        /// This module, for `balsa_sdk::testing::Host`.
        #[cfg(not(target_arch = "wasm32"))]
        #[allow(dead_code, unreachable_pub)]
        pub const BALSA_EXPORTS: $crate::testing::Exports = $crate::testing::Exports::new(
            [$(<$server as $crate::Service>::MODULE),+][0].name(env!("CARGO_PKG_NAME")),
            env!("CARGO_PKG_VERSION"),
            &[$((<$server as $crate::Service>::METHODS, <$server as $crate::Service>::call)),+],
        )
        $(.collections(&$collections))?
        $(.$name($function))*;
    };
}
