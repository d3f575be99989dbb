//! A module for each rule of fuel. All are called without input, so `$len` is 0.

use super::module;

/// Instructions with a length `N`.
const BULK: &[&str] = &[
    "(memory.copy (i32.const 0) (i32.const 8) N)",
    "(memory.fill (i32.const 65535) (i32.const 8) N)",
    "(memory.init 0 (i32.const 0) (i32.const 0) N)",
    "(table.copy (i32.const 0) (i32.const 1) N)",
    "(table.fill (i32.const 0) (ref.null func) N)",
    "(table.init 0 (i32.const 0) (i32.const 0) N)",
    "(table.grow (ref.null func) N) drop",
    "(memory.grow N) drop",
];

/// Name, items and body.
const CODE: &[(&str, &str, &str)] = &[
    ("unreachable", "", "(call $leaf) (drop (i32.const 1)) unreachable"),
    ("division by zero", "", "(call $leaf) (loop (drop (i32.div_s (i32.const 1) (i32.const 0))))"),
    ("conversion of NaN", "", "(call $leaf) (drop (i32.trunc_f32_s (f32.const nan)))"),
    ("call of null", "", "(call_indirect (i32.const 0))"),
    ("call beyond the table", "", "(call_indirect (i32.const 7))"),
    ("wrong type", "(elem (i32.const 0) $leaf)", "(call_indirect (result i32) (i32.const 0)) drop"),
    ("endless loop", "", "(loop (br 0))"),
    ("endless recursion", "(func $f (call $f))", "(call $f)"),
    ("load beyond the size", "", "(drop (i64.load offset=196600 (local.get $len)))"),
    ("load beyond the maximum", "", "(drop (i64.load offset=196601 align=1 (local.get $len)))"),
    ("load up to 4 GiB", "(memory 1)", "(drop (i32.load offset=4294967292 (local.get $len)))"),
    ("load beyond 4 GiB", "(memory 1)", "(drop (i32.load offset=4294967293 (local.get $len)))"),
    ("lanes beyond the size", "", "(drop (v128.load8x8_s offset=196600 (i32.const 0)))"),
    ("splat beyond the maximum", "", "(drop (v128.load16_splat offset=196607 (i32.const 0)))"),
    (
        "lane beyond the maximum",
        "",
        "(v128.store16_lane offset=196607 0 (i32.const 0) (v128.const i64x2 0 0))",
    ),
    (
        "branch out of a function with two results",
        "(func $f (param i32) (result i32 i64) (i32.const 1) (i64.const 2)
           (br_if 0 (local.get 0)) (drop (i32.load (i32.const -1))))",
        "(call $f (i32.const 1)) drop drop (call $f (i32.const 0)) drop drop",
    ),
];

/// What making an instance may cost fuel for.
const ITEMS: &[&str] = &[
    "(global i32 (i32.const 1))",
    "(global i32 (i32.add (i32.const 1) (i32.const 2)))",
    "(global funcref (ref.null func))",
    "(elem declare func $leaf)",
    "(elem func $leaf $leaf)",
    "(elem funcref (ref.func $leaf) (ref.null func))",
    "(elem (i32.const 0) $leaf)",
    "(elem (i32.const 0) funcref (ref.null func)) (elem (i32.const 1) $leaf)",
    "(elem (i32.add (i32.const 0) (i32.const 1)) $leaf $leaf)",
    "(memory 1) (table 200 funcref) (elem (i32.const 0) funcref 128_NULLS)",
    "(memory 1) (table 200 funcref) (elem (i32.const 0) funcref 128_NULLS (ref.null func))",
];
const DATA: &[(&str, &str)] = &[
    ("no data", ""),
    ("empty data", r#"(data (i32.const 1) "")"#),
    ("data", r#"(data (i32.const 1) "\00")"#),
    ("copied data", r#"(data (i32.const 1) "ab") (data (i32.sub (i32.const 9) (i32.const 1)) "")"#),
];

/// Each with its name.
pub(super) fn all() -> Vec<(String, Vec<u8>)> {
    let mut all = Vec::new();
    let mut add = |name: String, items: &str, body: &str| all.push((name, module(items, body)));
    for bulk in BULK {
        let name = bulk[1..].split(' ').next().unwrap();
        let lengths = if name == "memory.grow" { [0, 1, 2, 3, -1] } else { [0, 2, 128, 129, -1] };
        for length in lengths {
            let constant = format!("(i32.const {length})");
            let computed = format!("(i32.add (local.get $len) {constant})");
            for (kind, code) in [("constant", constant), ("computed", computed)] {
                let body = format!("(call $leaf) {}", bulk.replace('N', &code));
                let items = r#"(data "abc") (elem func $leaf $leaf)"#;
                add(format!("{name} of a {kind} {length}"), items, &body);
            }
        }
    }
    for (name, items, body) in CODE {
        add((*name).into(), items, body);
    }
    for ty in ["i32", "i64", "f32", "f64"] {
        let integer = ty.starts_with('i');
        let names: &[_] = if integer { &["div_s", "div_u", "rem_s", "rem_u"] } else { &["div"] };
        let one = format!("({ty}.const 1)");
        let code: Vec<_> = names.iter().map(|name| format!("{one} {ty}.{name}")).collect();
        let last = if integer { "clz" } else { "sqrt" };
        add(
            format!("divisions of {ty}"),
            "",
            &format!("{one} {} {ty}.{last} drop", code.join(" ")),
        );
    }
    for locals in 49_998..=50_000 {
        let locals_text = "i32 ".repeat(locals - 2);
        let fill = "(memory.fill (i32.const 0) (i32.const 0) (memory.size))";
        add(format!("{locals} locals"), "", &format!("(local {locals_text}) (call $leaf) {fill}"));
    }
    for items in ITEMS {
        let text = items.replace("128_NULLS", &"(ref.null func)".repeat(128));
        for (name, data) in DATA {
            add(format!("{items}, {name}"), &format!("{text} {data}"), "");
            add(format!("{items}, {name}, start"), &format!("{text} {data} (start $leaf)"), "");
        }
    }
    for last in [(16 << 20) - 2, (16 << 20) - 1] {
        let items =
            format!(r#"(memory 257) (data (i32.const 0) "a") (data (i32.const {last}) "b")"#);
        add(format!("data at 0 and {last}"), &items, "");
    }
    all
}
