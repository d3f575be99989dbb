//! The node of these tests logs nothing by itself, so a migration lasts until the test ends it.

use std::future::ready;

use balsa_engine::testing::{Tape, Text, install, relay};
use balsa_protocol::command::{self as pb, command::Kind};
use balsa_protocol::limits::Replicated;
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, stream};
use prost::Message;

use super::*;
use crate::service::{Allowance, Consistency, Execute, Permit, Query};
use crate::stream::Event;
use crate::tests::{Rig, put, until};

const PUT: &str = "/tape.v1.Tape/Put";
const STEPS: u32 = 2;
const REFUSED: Outcome = Outcome::Refused(Refusal::Backfilling);
const CALL: Waiter<'static> =
    Waiter { method: PUT, bytes: 0, client: 1, deadline: None, has_key: false };

fn write(text: &str) -> Execute {
    Execute { method: PUT.into(), ..put(text) }
}

fn read(deadline: Option<Instant>) -> Query {
    Query {
        method: "/tape.v1.Tape/Get".into(),
        request: Text { text: "b".into() }.encode_to_vec().into(),
        consistency: Consistency::Linearizable,
        caller: String::new(),
        claims: String::new(),
        metadata: String::new(),
        client: 0,
        deadline,
        lasting: None,
        wants_marks: false,
        watch: None,
    }
}

struct Unlimited;

impl Allowance for Unlimited {
    fn for_stream(&self, _: usize) -> Option<Permit> {
        Some(Box::new(()))
    }

    fn for_results(&self, bytes: usize) -> Option<Permit> {
        self.for_stream(bytes)
    }

    fn wait_for_results(&self, bytes: usize) -> BoxFuture<'static, Option<Permit>> {
        ready(self.for_stream(bytes)).boxed()
    }
}

impl Rig {
    async fn log(&self, kind: Kind) {
        let deadline = Instant::now() + Duration::from_secs(20);
        let index = self.writes.propose(None, kind, deadline).await.unwrap().index;
        self.base.applied.wait_published(index, deadline).await.unwrap();
    }

    async fn install(&self, name: &str, wasm: &[u8]) {
        let registry = self.base.applied.reader().registry();
        for kind in install(name, wasm, registry.row(name).map_or(0, |row| row.generation)) {
            self.log(kind).await;
        }
    }

    async fn begin_migration(&self) {
        let next = Tape { version: "0.2.0", backfill: STEPS, ..Tape::default() };
        self.install("tape", &next.wasm()).await;
        assert!(self.base.applied.view().is_backfilling("tape"));
    }

    async fn step(&self) {
        self.log(Kind::Alarm(pb::Alarm { module: "tape".into(), bounded: false })).await;
    }

    async fn end_migration(&self) {
        for _ in 0..STEPS {
            self.step().await;
        }
    }

    async fn until_waiting(&self, calls: usize) {
        until(|| self.base.waiting.room.lock().calls.values().sum::<usize>() == calls).await;
    }

    /// `None` if the call waits.
    fn retries_at_once(&self, refused: &Executed, patience: &mut Patience) -> Option<bool> {
        self.base.waiting.after_refusal(CALL, refused, patience).now_or_never()
    }
}

#[tokio::test]
async fn calls_wait_for_the_end_of_a_migration_while_another_module_serves() {
    let rig = &Rig::leading().await;
    rig.begin_migration().await;

    let keyed = Execute { key: Some("key".into()), ..write("a=1") };
    let mut streamed = rig.writes.run_commands(stream::once(ready(write("c=1"))).boxed());
    let meanwhile = async {
        rig.until_waiting(3).await;
        assert_eq!(rig.writes.pending(), 0, "a waiting command has no place in the queue");
        let of_board = rig.writes.run_command(put("a=1")).await.unwrap();
        assert!(matches!(of_board.outcome, Outcome::Ok(_)), "{of_board:?}");
        rig.end_migration().await;
    };
    let (command, query, streamed, ()) = tokio::join!(
        rig.writes.run_command(keyed),
        rig.reads.run_query(read(None)),
        streamed.next(),
        meanwhile
    );

    for done in [command.unwrap(), streamed.unwrap().unwrap()] {
        assert!(matches!(done.outcome, Outcome::Ok(_)) && !done.replayed, "{done:?}");
    }
    let Outcome::Ok(last_step) = query.unwrap().outcome else { panic!("the query has failed") };
    assert_eq!(last_step[2..], STEPS.to_le_bytes());
    rig.until_waiting(0).await;
}

#[tokio::test]
async fn a_caller_waits_for_its_callee_and_a_stream_of_responses_for_its_own_module() {
    let rig = &Rig::leading().await;
    rig.install("a", &relay::wasm("a", "A", "")).await;
    rig.install("b", &relay::wasm("b", "B", "")).await;
    rig.install("b", &relay::wasm("b", "B", relay::BACKFILLS)).await;

    let caller = Execute { method: "/relay.v1.A/C".into(), ..put("(BC+k1)") };
    let first_event = async |method: &str| {
        let query = Query { method: method.into(), request: put("*").request, ..read(None) };
        let turn = ready(Ok(Box::new(()) as Permit)).boxed();
        let stream = rig.reads.run_stream(query, None, turn, Arc::new(Unlimited)).await;
        stream.unwrap().messages.next().await
    };
    let meanwhile = async {
        rig.until_waiting(2).await;
        let of_caller = first_event("/relay.v1.A/S").await;
        rig.log(Kind::Alarm(pb::Alarm { module: "b".into(), bounded: false })).await;
        of_caller
    };
    let (command, of_callee, of_caller) =
        tokio::join!(rig.writes.run_command(caller), first_event("/relay.v1.B/S"), meanwhile);

    assert!(matches!(command, Ok(Executed { outcome: Outcome::Ok(_), .. })), "{command:?}");
    for event in [of_callee, of_caller] {
        assert!(matches!(event, Some(Event::Message(_))), "{event:?}");
    }
}

#[tokio::test]
async fn the_commands_of_a_sequence_wait_and_keep_their_order() {
    let rig = &Rig::leading().await;
    let run = async |place: String, text| {
        let key = Some(format!("sequence {}{place}", "ab".repeat(16)));
        rig.writes.run_command(Execute { key, ..write(text) }).await.unwrap()
    };
    let opened = run(String::new(), "").await.index;
    rig.begin_migration().await;

    // The later command begins to wait first.
    let earlier = async {
        rig.until_waiting(1).await;
        run(format!(" {opened} 0 0"), "a=1").await
    };
    let meanwhile = async {
        rig.until_waiting(2).await;
        rig.end_migration().await;
    };
    let (later, earlier, ()) =
        tokio::join!(run(format!(" {opened} 1 0"), "a=2"), earlier, meanwhile);

    assert!(earlier.index < later.index, "{earlier:?} {later:?}");
    assert_eq!(later.outcome, Outcome::Ok(Text { text: "1".into() }.encode_to_vec().into()));
}

#[tokio::test]
async fn a_call_gets_its_refusal_when_its_wait_is_over() {
    let rig = &Rig::leading().await;
    rig.begin_migration().await;

    let begun = Instant::now();
    let deadline = Some(begun + Duration::from_secs(4));
    let (command, query) = tokio::join!(
        rig.writes.run_command(Execute { deadline, ..write("a=1") }),
        rig.reads.run_query(read(deadline))
    );
    assert_eq!([command.unwrap().outcome, query.unwrap().outcome], [REFUSED; 2]);
    assert!(begun.elapsed() >= Duration::from_secs(2));
}

#[tokio::test]
async fn a_wait_has_five_seconds_half_of_the_deadline_and_half_of_the_window_of_keys() {
    let rig = &Rig::leading().await;
    let assert_longest = |call: Waiter<'_>, expected_ms| {
        let before = Instant::now();
        let latest = rig.base.waiting.latest(call) - Duration::from_millis(expected_ms);
        assert!(latest <= Instant::now() && latest + Duration::from_secs(1) > before, "{call:?}");
    };
    let within = |seconds| Some(Instant::now() + Duration::from_secs(seconds));
    assert_longest(CALL, 5000);
    assert_longest(Waiter { deadline: within(60), has_key: true, ..CALL }, 5000);
    assert_longest(Waiter { deadline: within(6), ..CALL }, 3000);

    let limits = Replicated { idempotency_window_ms: 4000, ..Replicated::default() };
    rig.log(Kind::SetLimits(pb::SetLimits { limits: Some(limits.into()), ..<_>::default() })).await;
    assert_longest(Waiter { has_key: true, ..CALL }, 2000);
    assert_longest(CALL, 5000);
}

#[tokio::test]
async fn no_call_waits_for_a_migration_that_fails() {
    let rig = &Rig::leading().await;
    rig.begin_migration().await;
    let refused = Executed::new(0, REFUSED);
    assert_eq!(rig.retries_at_once(&refused, &mut Patience::default()), None);

    // A step that an operator has skipped counts as failed.
    let kind = Some(Kind::Alarm(pb::Alarm { module: "tape".into(), bounded: false }));
    let step = pb::Command { kind, ..pb::Command::default() };
    rig.log(Kind::Skip(pb::Skip { command: step.encode_to_vec().into() })).await;
    assert_eq!(rig.retries_at_once(&refused, &mut Patience::default()), Some(false));
}

#[tokio::test]
async fn no_call_waits_on_a_node_that_stops() {
    let rig = &Rig::leading().await;
    rig.begin_migration().await;
    rig.base.lifecycle.stop();
    let refused = Executed::new(0, REFUSED);
    assert_eq!(rig.retries_at_once(&refused, &mut Patience::default()), Some(false));
}

#[tokio::test]
async fn without_a_migration_a_call_is_repeated_once_unless_it_needs_an_index() {
    let rig = &Rig::leading().await;
    let mut patience = Patience::default();
    let refused = Executed::new(0, REFUSED);
    let retries = [(); 2].map(|()| rig.retries_at_once(&refused, &mut patience));
    assert_eq!(retries, [Some(true), Some(false)]);

    let for_index = Executed { trap_detail: Some("the index is being built".into()), ..refused };
    let out_of_turn = Executed::new(0, Outcome::Refused(Refusal::OutOfTurn));
    for refused in [for_index, out_of_turn] {
        assert_eq!(rig.retries_at_once(&refused, &mut Patience::default()), Some(false));
    }
}

#[tokio::test]
async fn waiting_calls_have_limited_memory_and_each_client_a_limited_number() {
    let rig = &Rig::open().await;
    let waiting = &rig.base.waiting;
    let fill = |call| std::iter::from_fn(|| waiting.enter(call)).collect::<Vec<_>>();

    let of_first = fill(CALL);
    assert_eq!(of_first.len(), MIGRATION_WAIT_CALLS_MAX);
    let large = fill(Waiter { client: 2, bytes: (2 << 20) - CALL_BYTES, ..CALL });
    assert_eq!(large.len(), 3);
    assert!(waiting.enter(Waiter { client: 3, ..CALL }).is_none());

    drop((of_first, large));
    let room = waiting.room.lock();
    assert_eq!((room.bytes, room.calls.len()), (0, 0));
}
