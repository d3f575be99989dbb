//! Hosts whose kernel lacks something: modules cost the same there, or do not run.

use std::ffi::c_long;

use libc::{
    BPF_ABS, BPF_JEQ, BPF_JMP, BPF_K, BPF_LD, BPF_RET, BPF_W, EMFILE, ENOSYS, EPERM,
    SECCOMP_RET_ALLOW, SECCOMP_RET_ERRNO, SYS_madvise, SYS_memfd_create, SYS_openat,
    SYS_process_madvise, sock_filter, sock_fprog,
};

use super::fixture::{Try, function, load, with_items};
use crate::wasm::{Engine, Module, self_test};

/// Runs `work` on a thread where these system calls do nothing, and return this error. Threads that
/// it starts inherit that.
pub(super) fn where_calls_fail<T: Send>(
    calls: &[c_long],
    errno: i32,
    work: impl FnOnce() -> T + Send,
) -> T {
    let step = |code: u32, k: u32, jf| sock_filter { code: code as u16, jt: 0, jf, k };
    let mut steps = vec![step(BPF_LD | BPF_W | BPF_ABS, 0, 0)];
    for call in calls {
        steps.push(step(BPF_JMP | BPF_JEQ | BPF_K, *call as u32, 1));
        steps.push(step(BPF_RET | BPF_K, SECCOMP_RET_ERRNO | errno as u32, 0));
    }
    steps.push(step(BPF_RET | BPF_K, SECCOMP_RET_ALLOW, 0));
    let filtered = move || {
        let program = sock_fprog { len: steps.len() as u16, filter: steps.as_mut_ptr() };
        rustix::thread::set_no_new_privs(true).unwrap();
        // SAFETY: `program` points to its steps, which the kernel copies.
        #[allow(unsafe_code, reason = "`rustix` and `nix` have no function for this")]
        let result =
            unsafe { libc::prctl(libc::PR_SET_SECCOMP, libc::SECCOMP_MODE_FILTER, &program) };
        assert_eq!(result, 0, "{}", std::io::Error::last_os_error());
        work()
    };
    std::thread::scope(|scope| scope.spawn(filtered).join().unwrap())
}

/// A module that returns its data and overwrites it, and has these `items`.
pub(super) fn with_data(items: &str) -> Vec<u8> {
    let body = function(
        "(local $seen i64) (local.set $seen (i64.load (i32.const 70000)))
         (i64.store (i32.const 70000) (i64.const 0)) (call $reply (local.get $seen))",
    );
    with_items(&format!(r#"(data (i32.const 70000) "\07") {items} {body}"#))
}

/// The fuel of two calls.
pub(super) fn fuel(module: &Module) -> [u64; 2] {
    [(); 2].map(|()| {
        let finished = Try::default().run(module).unwrap();
        assert_eq!(finished.number(), 7);
        finished.fuel_used
    })
}

#[test]
fn fuel_is_the_same_without_memfd_create() {
    // With the last two, an instance costs fuel on every host.
    let modules = ["", "(func $f) (start $f)", "(func $f) (elem func $f)"].map(with_data);
    let measure = || {
        let engine = Engine::new(1).unwrap();
        modules.each_ref().map(|wasm| fuel(&Module::load(&engine, wasm).unwrap()))
    };
    let expected = measure();
    for errno in [ENOSYS, EPERM] {
        assert_eq!(where_calls_fail(&[SYS_memfd_create], errno, measure), expected);
    }
}

#[test]
fn without_descriptors_a_loaded_module_costs_the_same_and_a_new_one_is_a_host_fault() {
    let engine = Engine::new(1).unwrap();
    let module = Module::load(&engine, &with_data("")).unwrap();
    let expected = fuel(&module);
    engine.shared.commands.clear();
    where_calls_fail(&[SYS_memfd_create, SYS_openat], EMFILE, || {
        assert_eq!(fuel(&module), expected);
        let why = Module::load(&engine, &with_data("(func)")).unwrap_err();
        assert!(why.is_of_this_node(), "{why}");
        assert!(why.to_string().contains("memfd_create: Too many open files"), "{why}");
    });
}

#[test]
fn fuel_is_the_same_where_data_is_copied() {
    let copying = Engine::configured(1, |config| _ = config.memory_init_cow(false)).unwrap();
    self_test::run(&copying).unwrap();
    let wasm = with_data("");
    assert_eq!(fuel(&Module::load(&copying, &wasm).unwrap()), fuel(&load(&wasm)));
}

#[test]
fn no_engine_starts_where_madvise_does_nothing() {
    let started = where_calls_fail(&[SYS_madvise, SYS_process_madvise], 0, || Engine::new(1));
    let why = started.unwrap_err().to_string();
    assert!(why.contains("an earlier call had written") && why.contains("madvise"), "{why}");
}

#[test]
fn modules_run_where_the_kernel_has_too_few_addresses_for_the_pool() {
    // Its pool would take more than 48 bits.
    let unpooled = Engine::new(10_000).unwrap();
    // The memory moves, and keeps its data.
    let body = "(drop (memory.grow (i32.const 1000)))
        (i64.store (i32.const 60000000) (i64.load (i32.const 70000)))
        (call $reply (i64.load (i32.const 60000000)))";
    let wasm = with_items(&format!(r#"(data (i32.const 70000) "\07") {}"#, function(body)));

    let [usual, other] = [load(&wasm), Module::load(&unpooled, &wasm).unwrap()]
        .map(|module| Try { memory_bytes: 64 << 20, ..Try::default() }.run(&module).unwrap());
    assert_eq!(usual.trap_detail, None);
    assert_eq!((other.outcome, other.fuel_used), (usual.outcome, usual.fuel_used));
}
