//! Each check fails for responses that break its promise.

use balsa_protocol::live::Error;
use prost::Message;

use super::*;
use crate::history::tests::{check, fails};

const A1: Line = Line { book: 3, number: 1, token: 1, index: 5, time_ms: 0, version: 1 };
const B1: Line = Line { book: 4, token: 2, index: 6, ..A1 };
const A2: Line = Line { number: 2, token: 3, index: 8, ..A1 };
const B2: Line = Line { number: 2, token: 4, index: 9, ..B1 };
const LINES: [Line; 4] = [A1, B1, A2, B2];

fn update(query: u32, line: Line) -> Update {
    let result = Some(update::Result::Response(line.encode_to_vec().into()));
    Update { query, result, digest: line.token.to_string().into() }
}

fn errors(code: u32) -> Vec<Update> {
    let result = Some(update::Result::Error(Error { code, ..Error::default() }));
    (0..2).map(|query| Update { query, result: result.clone(), digest: "error".into() }).collect()
}

fn first() -> (u64, Vec<Update>) {
    (6, vec![update(0, A1), update(1, B1)])
}

fn sent() -> History {
    let mut history = History::default();
    LINES.iter().for_each(|line| _ = history.send(line.book, 0));
    history
}

fn page() -> Shown {
    Shown::new(&[A1.book, B1.book], 0)
}

fn shows(responses: &[(u64, Vec<Update>)]) -> Checked {
    let mut history = sent();
    let mut shown = page();
    for (index, updates) in responses.iter().cloned() {
        shown.take(WatchResponse { index, updates }, &mut history, 0)?;
    }
    check(history, &LINES)
}

#[test]
fn all_live_results_hold_at_the_index_of_a_response() {
    shows(&[first(), (7, vec![]), (8, vec![update(0, A2)]), (9, vec![update(1, B2)])]).unwrap();
    fails(shows(&[first(), (7, vec![update(0, A2)])]), "book 3 had 1 lines at 7");
    fails(shows(&[first(), (9, vec![update(1, B2)])]), "book 3 had 2 lines at 9");
    fails(shows(&[first(), (5, vec![])]), "a stale read");
}

#[test]
fn each_live_query_gets_its_own_result_once() {
    fails(shows(&[(6, vec![update(0, A1)])]), "has no result");
    fails(shows(&[(6, vec![update(0, B1), update(1, A1)])]), "of book 3 got");
    fails(shows(&[(6, vec![update(2, A1)])]), "of no live query");
    fails(shows(&[first(), first()]), "again");
    let with_old_digest = Update { digest: update(0, A1).digest, ..update(0, A2) };
    fails(shows(&[first(), (8, vec![with_old_digest])]), "has the digest");
}

#[test]
fn a_live_query_fails_only_before_its_module_is_there() {
    shows(&[(2, errors(UNIMPLEMENTED)), first()]).unwrap();
    fails(shows(&[(5, errors(UNIMPLEMENTED))]), "had 1 lines at 5");
    fails(shows(&[(2, errors(13))]), "no fault explains");
}

#[test]
fn only_a_stale_page_may_begin_behind_a_reply() {
    let begins = |is_stale| {
        let mut history = sent();
        history.reply(A2.token, A2, None, 0).unwrap();
        let mut shown = page();
        shown.open(is_stale, &history);
        let (index, updates) = first();
        shown.take(WatchResponse { index, updates }, &mut history, 0)?;
        assert_eq!(shown.behind(|book| history.length(book)), [(A1.book, 1)]);
        Ok(())
    };
    begins(true).unwrap();
    fails(begins(false), "a stale read");
}
