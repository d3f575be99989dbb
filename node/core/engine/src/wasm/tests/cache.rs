//! Compiled code on disk changes nothing but time.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::time::{Duration, UNIX_EPOCH};

use libc::{ENOSPC, ENOSYS, SYS_memfd_create, SYS_write};
use tempfile::TempDir;
use wasmtime::Config;

use super::fixture::{Try, snapshot};
use super::hosts::{fuel, where_calls_fail, with_data};
use crate::wasm::cache::{WASM_BYTES_MIN, key};
use crate::wasm::{Cache, Engine, Module};

fn empty() -> (TempDir, Cache) {
    let dir = tempfile::tempdir().unwrap();
    let cache = Cache { dir: dir.path().join("compiled"), bytes: 1 << 30, free_bytes: 0 };
    (dir, cache)
}

/// Modules that are large enough to be kept, and all as large.
fn wasm(letter: &str) -> Vec<u8> {
    let data = letter.repeat(WASM_BYTES_MIN);
    with_data(&format!(r#"(data (i32.const 80000) "{data}") (func $f) (start $f)"#))
}

/// Loads a module as a new process does, and returns the fuel of its calls.
fn start(cache: Option<&Cache>, letter: &str) -> [u64; 2] {
    let engine = Engine::with_cache(1, cache.cloned()).unwrap();
    fuel(&Module::load(&engine, &wasm(letter)).unwrap())
}

fn files(cache: &Cache) -> Vec<PathBuf> {
    fs::read_dir(&cache.dir).unwrap().map(|entry| entry.unwrap().path()).collect()
}

/// The file that a start with this module adds.
fn add(cache: &Cache, letter: &str) -> PathBuf {
    let before = if cache.dir.exists() { files(cache) } else { Vec::new() };
    start(Some(cache), letter);
    files(cache).into_iter().find(|file| !before.contains(file)).unwrap()
}

#[test]
fn kept_code_costs_the_same_also_without_memfd_create() {
    let ((_dir, cache), expected) = (empty(), start(None, "a"));
    let file = File::open(add(&cache, "a")).unwrap();
    assert_eq!(start(Some(&cache), "a"), expected);
    let without = where_calls_fail(&[SYS_memfd_create], ENOSYS, || start(Some(&cache), "a"));
    assert_eq!(without, expected);
    assert_eq!((files(&cache).len(), file.metadata().unwrap().nlink()), (1, 1), "compiled again");
}

#[test]
fn a_damaged_or_foreign_file_is_compiled_again() {
    let ((_dir, cache), expected) = (empty(), start(None, "a"));
    let (path, foreign) = (add(&cache, "a"), fs::read(add(&cache, "b")).unwrap());
    let good = fs::read(&path).unwrap();
    let data = good.windows(64).position(|bytes| bytes == [b'a'; 64]).unwrap();
    let flipped = [0, 32, data, good.len() - 1].map(|at| {
        let mut bytes = good.clone();
        bytes[at] ^= 1;
        bytes
    });
    let torn = [0, 31, good.len() - 1].map(|len| good[..len].to_vec());
    for bad in flipped.into_iter().chain(torn).chain([vec![0; good.len()], foreign]) {
        fs::write(&path, bad).unwrap();
        assert_eq!(start(Some(&cache), "a"), expected);
        assert!(fs::read(&path).unwrap() == good);
    }
}

#[test]
fn damage_does_not_reach_code_that_is_loaded() {
    let (_dir, cache) = empty();
    let path = add(&cache, "a");
    let module = Module::load(&Engine::with_cache(1, Some(cache)).unwrap(), &wasm("a")).unwrap();
    fs::write(path, "").unwrap();
    assert_eq!(fuel(&module), start(None, "a"));
}

#[test]
fn the_key_depends_on_binary_module_settings_and_processor() {
    let key = |program: &[u8], wasm: &[u8], change: fn(&mut Config)| {
        key(&blake3::hash(program), &Engine::configured(1, change).unwrap().shared.wasmtime, wasm)
    };
    let usual = key(b"1", b"a", |_| ());
    assert_eq!(usual, key(b"1", b"a", |_| ()));
    assert_ne!(usual, key(b"2", b"a", |_| ()));
    assert_ne!(usual, key(b"1", b"b", |_| ()));
    assert_ne!(usual, key(b"1", b"a", |config| _ = config.cranelift_nan_canonicalization(false)));
    assert_ne!(usual, key(b"1", b"a", |config| _ = config.memory_init_cow(false)));
    // A target by name has none of the optional instructions.
    #[cfg(all(target_arch = "x86_64", target_env = "gnu"))]
    assert_ne!(usual, key(b"1", b"a", |it| _ = it.target("x86_64-unknown-linux-gnu").unwrap()));
}

#[test]
fn the_least_recently_used_files_make_room() {
    let (_dir, mut cache) = empty();
    let (used, unused, draft) = (add(&cache, "a"), add(&cache, "b"), cache.dir.join(".tmp1"));
    fs::write(&draft, "from a crash").unwrap();
    for (seconds, path) in (1..).zip([&used, &draft, &unused]) {
        File::open(path).unwrap().set_modified(UNIX_EPOCH + Duration::from_secs(seconds)).unwrap();
    }
    let bytes = used.metadata().unwrap().len();
    cache.bytes = 2 * bytes;
    start(Some(&cache), "a");
    let new = add(&cache, "c");
    // One that can never fit displaces nothing.
    start(Some(&Cache { bytes: bytes - 1, ..cache.clone() }), "d");
    assert!(used.exists() && new.exists() && files(&cache).len() == 2, "{:?}", files(&cache));
}

#[test]
fn a_disk_that_is_short_of_room_or_fails_keeps_nothing_and_stops_nothing() {
    let ((_dir, cache), expected) = (empty(), start(None, "a"));
    let file = add(&cache, "a");
    assert_eq!(start(Some(&Cache { dir: file, ..cache.clone() }), "a"), expected);
    assert_eq!(start(Some(&Cache { free_bytes: u64::MAX, ..cache.clone() }), "a"), expected);
    assert!(files(&cache).is_empty());

    let (engine, wasm) = (&Engine::new(1).unwrap().shared.wasmtime.clone(), wasm("a"));
    let compile = || wasmtime::Module::from_binary(engine, &wasm);
    where_calls_fail(&[SYS_write], ENOSPC, || cache.get_or(engine, &wasm, compile)).unwrap();
    assert!(files(&cache).is_empty());
}

#[test]
fn snapshots_share_their_code_and_keep_their_data() {
    let (_dir, cache) = empty();
    let all = "(call $output (i32.const 0) (i32.const 2097152)) (i32.const 0)";
    let init: &str = &format!("(memory.init $d (i32.const 9) (i32.const 0) (i32.const 1)) {all}");
    for (letter, items, body, kept) in [
        ("a", "", all, 1),
        ("bc", "", all, 1),
        (r"\00", r#"(data (i32.const 2097151) "z") (data (i32.const 65535) "over")"#, all, 1),
        ("a", "(global i32 (i32.const 1))", all, 2),
        ("a", r#"(data $d "x")"#, init, 3),
        ("a", r#"(data $d "y")"#, init, 4),
    ] {
        let run = |cache: Option<&Cache>| {
            let engine = Engine::with_cache(1, cache.cloned()).unwrap();
            let module = Module::load(&engine, &snapshot(letter, items, body)).unwrap();
            let calls = [(); 2].map(|()| Try::default().run(&module).unwrap());
            calls.map(|call| (blake3::hash(call.output()), call.fuel_used))
        };
        let expected = run(None);
        assert_eq!(run(Some(&cache)), expected, "{letter} {items}");
        assert_eq!(where_calls_fail(&[SYS_memfd_create], ENOSYS, || run(Some(&cache))), expected);
        assert_eq!(files(&cache).len(), kept, "{letter} {items}");
    }
}
