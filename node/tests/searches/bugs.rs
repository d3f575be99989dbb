//! Mistakes of one line, which the search must find.

use std::fs;

use crate::root;

pub(crate) struct Bug {
    pub(crate) module: &'static str,
    pub(crate) name: &'static str,
    file: &'static str,
    right: &'static str,
    wrong: &'static str,
    /// The release whose data it needs.
    pub(crate) from: Option<&'static str>,
}

pub(crate) const BUGS: [Bug; 14] = [
    // Euros can be exchanged for as many dollars.
    Bug {
        module: "ledger",
        name: "units",
        file: "transfer.rs",
        right: "if has_one_unit && ",
        wrong: "if ",
        from: None,
    },
    // After an upgrade, the postings of the earlier version are listed in the wrong order.
    Bug {
        module: "ledger",
        name: "history",
        file: "journal.rs",
        right: "let earlier = ENTRIES.prefix(ctx, &(name,)).reverse();",
        wrong: "let earlier = ENTRIES.prefix(ctx, &(name,));",
        from: Some("c2421df8"),
    },
    // The holder of a token can renew its lease for any time.
    Bug {
        module: "lock",
        name: "renewal",
        file: "lib.rs",
        right: "check_ttl(request.ttl_ms)?;",
        wrong: "",
        from: None,
    },
    // The two clocks differ after an outage.
    Bug {
        module: "lock",
        name: "clock",
        file: "lease.rs",
        right: "(next_token(ctx)?, ctx.running_ms())",
        wrong: "(next_token(ctx)?, ctx.now_ms())",
        from: None,
    },
    // A lock becomes free although others wait in its line.
    Bug {
        module: "lock",
        name: "line",
        file: "lease.rs",
        right: "pass_on(ctx, &name).map(drop)",
        wrong: "Ok(())",
        from: None,
    },
    // An outage ends the timeout of a message.
    Bug {
        module: "queue",
        name: "outage",
        file: "delivery.rs",
        right: "=> queue.postpone(ctx, id, message)?",
        wrong: "=> queue.time_out(ctx, id, message)?",
        from: None,
    },
    // A message is lost if the timer ends its last attempt.
    Bug {
        module: "queue",
        name: "timeout",
        file: "queue.rs",
        right: "return self.make_dead(ctx, id, message);",
        wrong: "return Ok(());",
        from: None,
    },
    // The bodies of purged dead letters stay.
    Bug {
        module: "queue",
        name: "purge",
        file: "dead.rs",
        right: "queue.delete_body(ctx, id);",
        wrong: "",
        from: None,
    },
    // A seat whose charge has lost its answer stays taken.
    Bug {
        module: "booking",
        name: "lost",
        file: "payment.rs",
        right: "\n        _ => abandon(ctx, number),",
        wrong: "\n        _ => cancel(ctx, number),",
        from: None,
    },
    // The deposit is kept when a charge is cancelled.
    Bug {
        module: "booking",
        name: "refund",
        file: "payment.rs",
        right: "== OK => release(ctx, &seat),",
        wrong: "== OK => SEATS.take(ctx, &seat.number).map(drop),",
        from: None,
    },
    // The timer that repeats a cancellation fails.
    Bug {
        module: "booking",
        name: "retry",
        file: "payment.rs",
        right: "Timers::new(\"retries\", cancel)",
        wrong: "Timers::new(\"retries\", abandon)",
        from: None,
    },
    // A seat that a webhook has sold keeps its deadline.
    Bug {
        module: "booking",
        name: "deadline",
        file: "payment.rs",
        right: "DEADLINES.cancel(ctx, &seat.number)?",
        wrong: "RETRIES.cancel(ctx, &seat.number)?",
        from: None,
    },
    // Charged twice: a charge without an answer is sent again, with another key.
    Bug {
        module: "booking",
        name: "twice",
        file: "payment.rs",
        right: "\n        _ => abandon(ctx, number),",
        wrong: "\n        _ => PAYMENTS.post(\"/charges\").name(\"again\").send(ctx, &CHARGED, &number).map(drop),",
        from: None,
    },
    // Charged, never booked: a refusal frees the seat, although an earlier attempt may have arrived.
    Bug {
        module: "booking",
        name: "unbooked",
        file: "payment.rs",
        right: "DECLINED if is_certain =>",
        wrong: "DECLINED =>",
        from: None,
    },
];

impl Bug {
    pub(crate) fn path(&self) -> String {
        format!("modules/{}/src/{}", self.module, self.file)
    }

    pub(crate) fn planted_in(&self, source: &str) -> String {
        assert_eq!(source.matches(self.right).count(), 1, "{}: {}", self.path(), self.right);
        source.replace(self.right, self.wrong)
    }
}

#[test]
fn each_planted_bug_has_one_place_in_the_sources() {
    for bug in BUGS {
        let source = fs::read_to_string(root().join(bug.path())).unwrap();
        assert_ne!(bug.planted_in(&source), source);
    }
}
