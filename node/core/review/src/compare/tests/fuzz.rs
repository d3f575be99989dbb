//! No module that loads may make a comparison panic, whatever its descriptors say.

use std::ops::Range;
use std::sync::LazyLock;

use balsa_engine::testing::{cases, engine};
use balsa_engine::wasm::{Inspection, Module};
use proptest::prelude::*;
use proptest::sample::Index;

use super::succession::load;
use crate::compare::{Change, clients, compare};

const TINY: &[u8] = include_bytes!("../../../../../tests/fixtures/abi-1/tiny.wasm");
const KVSTORE: &[u8] = include_bytes!("../../../../../tests/fixtures/abi-1/kvstore.wasm");

/// Where a module's file has its descriptors.
fn descriptors_in(wasm: &[u8]) -> Range<usize> {
    let descriptors = Inspection::of(wasm).unwrap().metadata.file_descriptor_set;
    let start = wasm.windows(descriptors.len()).position(|it| *it == descriptors[..]).unwrap();
    start..start + descriptors.len()
}

fn compare_with_others(module: &Module) {
    static OTHERS: LazyLock<[Module; 2]> = LazyLock::new(|| [load(KVSTORE), load(TINY)]);
    for other in OTHERS.iter().chain([module]) {
        compare(&Change::between(module, other)).unwrap();
        compare(&Change::between(other, module)).unwrap();
    }
    assert!(clients::differences(module, module).is_empty());
}

#[test]
fn the_unchanged_modules_are_compared() {
    let [tiny, kvstore] = [TINY, KVSTORE].map(load);
    compare_with_others(&tiny);
    assert!(!clients::differences(&kvstore, &tiny).is_empty());
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: cases(64),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn a_real_module_with_its_descriptors_changed(
        changes in prop::collection::vec((any::<Index>(), 0..0x80_u8), 1..5),
    ) {
        for original in [TINY, KVSTORE] {
            let mut wasm = original.to_vec();
            let descriptors = &mut wasm[descriptors_in(original)];
            for (at, byte) in &changes {
                *at.get_mut(descriptors) = *byte;
            }
            if let Ok(module) = Module::load(&engine(), &wasm) {
                compare_with_others(&module);
            }
        }
    }
}
