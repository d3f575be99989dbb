//! Files that name a timer twice.

use super::*;
use crate::import::repeats;

fn repeat_in(table: &Table, file: &str) -> Option<String> {
    let style = Style::default();
    let check = Check { name: "f".into(), table, style, filter: None, ids: Vec::new(), now_ms: 0 };
    let mut checked = check.run(std::io::Cursor::new(file), &mut Silent).unwrap();
    repeats::find(table, &mut checked.spool).unwrap().map(|flaw| flaw.in_file("f"))
}

#[test]
fn only_a_plain_schedule_may_give_a_key_two_times() {
    let flaw = Some("f:4: line 2 has the same key with another value; remove one row".to_owned());
    let mut timers = table(Kind::Schedule, "u64", "", 0);
    assert_eq!(repeat_in(&timers, "time_ms,key\n10,5\n10,6\n20,5\n"), None);

    timers.collection.keyed = true;
    assert_eq!(repeat_in(&timers, "time_ms,key\n10,5\n10,6\n20,5\n"), flaw);
    assert_eq!(repeat_in(&timers, "time_ms,key\n10,5\n20,6\n10,5\n"), None);

    let timer = table(Kind::Timer, "", "", 0);
    assert_eq!(repeat_in(&timer, "time_ms\n10\n10\n20\n"), flaw);
}
