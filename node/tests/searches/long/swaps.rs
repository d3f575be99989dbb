//! Today's lock and queue take over from the builds of the releases.

use std::fs;

use crate::builds::{Sources, scratch};
use crate::{balsa, built, root};

#[test]
#[ignore = "long"]
fn leases_and_messages_of_releases_outlast_a_swap() {
    let releases = fs::read_to_string(root().join(".ci/releases")).unwrap();
    // The first two lack a module that `Sources` needs.
    for release in releases.lines().filter(|line| !line.starts_with('#')).skip(2) {
        let Some(sources) = Sources::of_release(&release[..40]) else { return };
        let mut script = include_str!("swaps.jsonl").to_owned();
        for module in ["lock", "queue"] {
            for (age, wasm) in [("OLD", sources.build(module, "swapped")), ("NEW", built(module))] {
                script = script.replace(&format!("{age}-{module}"), wasm.to_str().unwrap());
            }
        }
        let file = scratch().join("swaps.jsonl");
        fs::write(&file, script).unwrap();
        let output = balsa().args(["module", "host"]).arg(file).output().unwrap();
        let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(output.status.success(), "{release}: {said}");
    }
}
