//! `get_many`: the same values and fuel, whether its keys are scanned or looked up.

use balsa_protocol::limits::SCAN_ITEMS_MAX;
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;

use super::fixture::{Rows, Try, bare, function, load};
use crate::command::TrapClass;
use crate::wasm::{CallResult, Module};

/// Its input has the budget, and then the keys. It outputs the result.
fn module() -> Module {
    let body = "(call $input_read (i32.const 0) (i32.const 0) (local.get $len))
        (call $output (i32.const 131072) (i32.wrap_i64 (call $get_many (i32.const 4)
            (i32.sub (local.get $len) (i32.const 4)) (i32.load (i32.const 0))
            (i32.const 131072) (i32.const 131072))))
        (i32.const 0)";
    load(&bare(&format!(
        r#"(import "balsa_v1" "input_read" (func $input_read (param i32 i32 i32)))
        (import "balsa_v1" "output" (func $output (param i32 i32)))
        (import "balsa_v1" "get_many" (func $get_many (param i32 i32 i32 i32 i32) (result i64)))
        (memory (export "memory") 4) (func (export "balsa_abi_1")) {}"#,
        function(body)
    )))
}

fn listed(part: Option<&Vec<u8>>) -> Vec<u8> {
    let len = part.map_or(u32::MAX, |part| part.len() as u32);
    [&len.to_le_bytes()[..], part.map_or(&[], |part| part)].concat()
}

fn get_many(rows: &Rows, keys: &[Vec<u8>], budget: u32) -> CallResult {
    let list = keys.iter().flat_map(|key| listed(Some(key)));
    let input = budget.to_le_bytes().into_iter().chain(list).collect();
    Try { input, rows: rows.clone(), ..Try::default() }.run(&module()).unwrap()
}

/// Neighbours, and longer keys that lie between them.
fn key() -> impl Strategy<Value = Vec<u8>> {
    (0_u8..24, vec(0_u8..8, 0..2)).prop_map(|(number, more)| [vec![0, number], more].concat())
}

/// Steps through the neighbours.
fn walk() -> impl Strategy<Value = Vec<Vec<u8>>> {
    (0_u8..24, vec(1_u8..4, 0..10), any::<bool>()).prop_map(|(mut at, steps, reverse)| {
        let mut keys: Vec<_> = steps
            .iter()
            .map(|step| {
                at += step;
                vec![0, at]
            })
            .collect();
        if reverse {
            keys.reverse();
        }
        keys
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]
    #[test]
    fn get_many_has_the_values_of_single_gets_at_a_fixed_price(
        sizes in btree_map(key(), prop_oneof![9 => 0_usize..4, 1 => Just(1500)], 0..120),
        keys in vec(prop_oneof![walk(), vec(key(), 1), Just(vec![Vec::new()])], 0..5),
        budget in prop_oneof![0_u32..60, Just(u32::MAX)],
    ) {
        let rows: Rows = sizes.into_iter().map(|(key, size)| (key.clone(), vec![key[1]; size])).collect();
        let (keys, mut expected, mut count) = (keys.concat(), Vec::new(), 0);
        for key in &keys {
            if count == 0 || expected.len() < budget as usize {
                expected.extend(listed(rows.get(key)));
                count += 1;
            }
        }
        let finished = get_many(&rows, &keys, budget);
        prop_assert_eq!(finished.output(), &expected[..]);

        // Both lists are paid for once more, as input and as output.
        let list_bytes: usize = keys.iter().map(|key| 4 + key.len()).sum();
        let price = 800 * count + 2 * list_bytes + 2 * expected.len() - 4 * count;
        prop_assert_eq!(finished.fuel_used - get_many(&rows, &[], 0).fuel_used, price as u64);
    }
}

#[test]
fn the_result_of_get_many_ends_at_the_limit_of_items() {
    let finished = get_many(&Rows::new(), &vec![vec![7]; SCAN_ITEMS_MAX + 1], u32::MAX);
    assert_eq!(finished.output().len(), 4 * SCAN_ITEMS_MAX);
}

#[test]
fn a_key_that_is_cut_off_is_a_bad_host_call() {
    for list in [&[1, 0][..], &[2, 0, 0, 0, 7], &[255; 4]] {
        let input = [&[0; 4], list].concat();
        let finished = Try { input, ..Try::default() }.run(&module()).unwrap();
        assert_eq!(finished.trap(), TrapClass::BadHostCall);
    }
}
