//! What the steps of a saved failure did. A replay that does less may miss the bug.

use serde::Deserialize;
use serde_json::{Value, json};

use super::{Done, Kind, Step};
use crate::Outcome;

/// The member `was` of a line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Was {
    /// The step was possible, and not refused.
    Accepted,
    /// It also wrote.
    Written,
}

/// How a step falls short of what it was.
pub(super) struct Change {
    /// The member of its reply that shows this.
    pub(super) member: &'static str,
    pub(super) advice: String,
}

impl Step {
    /// Adds `was` to the result of [`to_line`](Self::to_line), once the step has run.
    pub fn recorded(&self, line: &str, done: &Done) -> String {
        use Step::{Activate, Answer, Call, Close, Poll, Rollback};
        let has_failed =
            done.called.as_ref().is_some_and(|it| !matches!(it.outcome, Outcome::Ok(_)));
        let kind = done.finding.as_ref().map(|it| it.kind);
        let has_ended = !has_failed && !matches!(kind, Some(Kind::Trap | Kind::Stuck));
        let was = match self {
            Activate(_) => return line.into(),
            _ if has_failed && kind != Some(Kind::Trap) => return line.into(),
            Rollback { .. } => "accepted",
            _ if has_ended && done.has_written() => "written",
            Call(_) | Answer { .. } | Poll(_) | Close(_) => "accepted",
            _ => return line.into(),
        };
        format!(r#"{},"was":"{was}"}}"#, line.strip_suffix('}').unwrap_or(line))
    }
}

impl Was {
    pub(super) fn change(self, reply: &Value) -> Option<Change> {
        let (member, what) = if let Some(why) = reply["skipped"].as_str() {
            ("skipped", why.into())
        } else if let Some(why) = refusal(reply) {
            ("code", format!("the call gets {why}"))
        } else if self == Self::Written && reply["wrote"].is_null() {
            ("wrote", "the step writes nothing".into())
        } else {
            return None;
        };
        let advice = format!(
            "the script no longer reaches its case: {what}. If that is the mend, add \
             \"expect\":{} to this line. Otherwise update the script's ids or times",
            json!({ member: reply[member] })
        );
        Some(Change { member, advice })
    }
}

/// The status of a reply, unless it is OK.
pub(super) fn refusal(reply: &Value) -> Option<String> {
    let code = reply["code"].as_str().filter(|code| *code != "OK")?;
    Some(format!("{code}: {}", reply["message"].as_str().unwrap_or_default()))
}
