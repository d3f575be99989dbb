//! A call finds nothing that an earlier one has left in its instance, and costs the same.

use super::fixture::{Try, function, snapshot, with_items};
use crate::wasm::{Engine, Module};

#[test]
fn what_a_call_changes_in_its_instance_is_not_there_for_the_next() {
    let engine = Engine::new(1).unwrap();
    let global = "(global $g (mut i64) (i64.const 0))";
    let many: &str = &format!("{global} {}", "(global (mut i64) (i64.const 0))".repeat(20));
    let start: &str = &format!("{global} (func $f (global.set $g (i64.const 1))) (start $f)");
    let table = "(func $f) (elem declare func $f) (table $t 2 funcref)";
    let filled: &str = &format!("{table} (elem (table $t) (i32.const 1) func $f)");
    let passive: &str = &format!("{table} (elem $e func $f)");
    let is_null = "(i64.extend_i32_u (ref.is_null (table.get $t (i32.const 0))))";
    let init = "(table.init $t $e (i32.const 0) (i32.const 0) (i32.const 1))";
    let init_once: &str = &format!("{init} (elem.drop $e)");
    // What the module has, a number that the call sees, and what it does then.
    for (items, seen, act) in [
        ("", "(i64.load (i32.const 70000))", "(i64.store (i32.const 70000) (i64.const 1))"),
        ("", "(i64.extend_i32_u (memory.size))", "(drop (memory.grow (i32.const 1)))"),
        (
            "(global $g (mut v128) (v128.const i64x2 1 2))",
            "(i64x2.extract_lane 1 (global.get $g))",
            "(global.set $g (v128.const i64x2 3 4))",
        ),
        (many, "(global.get $g)", "(global.set $g (i64.const 1))"),
        (table, is_null, "(table.set $t (i32.const 0) (ref.func $f))"),
        (table, is_null, "(table.fill $t (i32.const 0) (ref.func $f) (i32.const 1))"),
        (filled, is_null, "(table.copy $t $t (i32.const 0) (i32.const 1) (i32.const 1))"),
        (
            table,
            "(i64.extend_i32_u (table.size $t))",
            "(drop (table.grow $t (ref.null func) (i32.const 1)))",
        ),
        (passive, is_null, init),
        (passive, "(i64.const 0)", init_once),
        (
            r#"(data $d "a")"#,
            "(i64.const 0)",
            "(memory.init $d (i32.const 64) (i32.const 0) (i32.const 1)) (data.drop $d)",
        ),
        // Making such an instance costs fuel.
        ("(table 1 funcref) (elem (i32.const 0) funcref (ref.null func))", "(i64.const 0)", ""),
        (start, "(global.get $g)", "(global.set $g (i64.const 2))"),
    ] {
        let body = function(&format!(
            "(local $seen i64) (local.set $seen {seen}) {act} (call $reply (local.get $seen))"
        ));
        let module = Module::load(&engine, &with_items(&format!("{items} {body}"))).unwrap();
        let run = || {
            let finished = Try::default().run(&module).unwrap();
            (finished.number(), finished.fuel_used)
        };
        assert_eq!(run(), run(), "{items} {seen} {act}");
    }
}

#[test]
fn a_snapshot_is_reused_with_more_written_pages() {
    let engine = Engine::new(1).unwrap();
    // Writes 4 KiB for each byte of its input.
    let body = "(call $reply (i64.load8_u (i32.const 65536)))
        (memory.fill (i32.const 65536) (i32.const 1) (i32.shl (local.get $len) (i32.const 12)))";
    // Outside of the image, pages count as written once a debug build has compared them.
    let ends = r#"(data (i32.const 0) "a") (data (i32.const 2097151) "z")"#;
    let module = Module::load(&engine, &snapshot("a", ends, body)).unwrap();
    let is_kept_after = |pages| {
        let call = Try { input: vec![0; pages], ..Try::default() };
        assert_eq!(call.run(&module).unwrap().number(), i64::from(b'a'));
        engine.shared.commands.idle() == 1
    };
    let lists_pages = crate::platform::current().written_pages(&[]).is_some();
    assert_eq!(is_kept_after(200), lists_pages);
    if lists_pages && rustix::param::page_size() == 4096 {
        assert_eq!([1, 250, 300].map(is_kept_after), [true, true, false]);
    }
}
