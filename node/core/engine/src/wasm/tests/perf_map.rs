//! The map that names a module's functions for `perf`.

use super::fixture::{engine, function, snapshot, with_items};
use crate::wasm::Module;
use crate::wasm::perf_map::NAME_BYTES_MAX;

/// The names in the map of `wasm`, without the module's. Checks that the lines are in order, and
/// lie in the code that runs.
fn names(wasm: &[u8]) -> Vec<String> {
    let module = Module::load(engine(), wasm).unwrap();
    let text = module.compiled.instance.module().text().as_ptr_range();
    let (mut end, mut names) = (text.start.addr(), Vec::new());
    for line in module.perf_map().lines() {
        let fields: Vec<_> = line.splitn(3, ' ').collect();
        let [address, len] = [0, 1].map(|at| usize::from_str_radix(fields[at], 16).unwrap());
        assert!(address >= end && len > 0 && fields[2].len() <= NAME_BYTES_MAX, "{line}");
        end = address + len;
        names.push(fields[2].strip_prefix(&format!("{}: ", module.name())).unwrap().to_owned());
    }
    assert_eq!(end, text.end.addr());
    names
}

#[test]
fn functions_have_their_authors_names_or_else_their_indexes() {
    let (items, body) = ("(func $_ZN4shop3add17h0123456789abcdefE)", "(i32.const 0)");
    // The code of a module with a snapshot is loaded a second time, at another address.
    for wasm in [with_items(&format!("{items} {}", function(body))), snapshot("a", items, body)] {
        let names = names(&wasm);
        let [_, _, reply, add, call, rest] = &names[..] else { panic!("{names:?}") };
        assert_eq!([reply, add, rest], ["reply", "shop::add", "trampolines"]);
        assert!(call.strip_prefix("function ").unwrap().parse::<u32>().is_ok(), "{call}");
    }
}

#[test]
fn a_name_is_one_short_line_without_control_characters() {
    let long = "x".repeat(2 * NAME_BYTES_MAX);
    let items = format!(r#"(func (@name "a\n0 ff b\1b[2J\u{{202e}}")) (func ${long})"#);
    let names = names(&with_items(&format!("{items} {}", function("(i32.const 0)"))));
    assert_eq!(names[3], "a?0 ff b?[2J?");
    assert!(names[4].len() > NAME_BYTES_MAX / 2 && long.starts_with(&names[4]), "{names:?}");
}
