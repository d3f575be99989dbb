//! `balsa module rollback`. The cluster test `rolled_back` has the rest.

use super::*;

#[test]
fn a_node_of_an_older_release_is_named_as_the_cause() {
    let cluster = FakeCluster::of(1);
    let answer = || {
        let refusal = refuse(Code::FailedPrecondition, "MODULE_REFUSED", &[]);
        let message = "the pushed file is not a module: this is not a WebAssembly binary";
        Err(Status::with_details(refusal.code(), message, refusal.details().to_vec().into()))
    };
    cluster.change(|cluster| cluster.pushed = Some(Box::new(answer)));
    let ran = Shell::on(&cluster, &["module", "rollback", "shop"]).run().exits(Exit::Rejected);
    assert!(ran.err.starts_with("error: this node runs an older release"), "{}", ran.err);
    assert!(!cluster.asked().iter().any(|asked| asked.path.ends_with("/ModulePush")));
}
