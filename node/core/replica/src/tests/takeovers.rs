//! A push that moves a service to another module must not leave commands without a module.

use balsa_engine::command::Outcome as CallOutcome;
use balsa_protocol::Stage;
use balsa_protocol::command::activation::Outcome;
use balsa_protocol::peer::operate_request::Call;
use balsa_protocol::peer::operate_response::Done;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use super::*;
use crate::write::HeldCommands;

/// A push of the module `plank`, which takes over the service of `board`.
struct Takeover {
    stages: mpsc::Receiver<Stage>,
    push: JoinHandle<Result<Done>>,
    /// Until this is dropped, the push waits just before it stops `board`.
    held: HeldCommands,
}

impl Takeover {
    async fn begin(node: &Replica) -> Self {
        let mut wasm = board();
        // The module's name, as its metadata encodes it.
        let name = b"\x12\x05board";
        let at = wasm.windows(name.len()).position(|bytes| bytes == name).unwrap();
        wasm[at..][..name.len()].copy_from_slice(b"\x12\x05plank");
        let allow = vec!["takeover:board".into()];
        let push = ModulePushRequest { wasm: wasm.into(), allow, request_id: 7, ..<_>::default() };

        let held = node.0.writes.hold_commands().await;
        let (sender, mut stages) = mpsc::channel(100);
        let node = node.clone();
        let push = async move { node.0.seat.carry_out(Call::PushModule(push), &sender).await };
        let push = tokio::spawn(push);
        while !stages.recv().await.expect("the push goes on").text.starts_with("stopping board") {}
        Self { stages, push, held }
    }
}

fn serving(node: &Replica) -> Vec<String> {
    node.0.base.applied.view().registry().modules().map(|it| it.name().to_owned()).collect()
}

#[tokio::test]
async fn a_push_that_is_cancelled_at_the_last_moment_stops_no_module() {
    let (node, _dir) = with_module().await;
    let Takeover { stages: _stages, push, held } = Takeover::begin(&node).await;
    let cancel = ModulePushRequest { request_id: 7, cancel: true, ..<_>::default() };
    node.0.seat.carry_out(Call::PushModule(cancel), &mpsc::channel(1).0).await.unwrap();
    drop(held);

    let outcome = push.await.unwrap().unwrap().activation.unwrap().outcome;
    assert!(matches!(outcome, Some(Outcome::Refused(_))), "{outcome:?}");
    assert_eq!(serving(&node), ["board"]);
}

#[tokio::test]
async fn a_command_that_waits_for_a_takeover_runs_in_the_new_module() {
    let (node, _dir) = with_module().await;
    let Takeover { stages: _stages, push, held } = Takeover::begin(&node).await;
    let mut command = Box::pin(node.0.writes.run_command(put("a=1")));
    assert!(futures::poll!(&mut command).is_pending());
    drop(held);

    let outcome = command.await.unwrap().outcome;
    assert!(matches!(outcome, CallOutcome::Ok(_)), "{outcome:?}");
    push.await.unwrap().unwrap();
    assert_eq!(serving(&node), ["plank"]);
}
