//! The identity of the pod's PersistentVolumeClaim.
//!
//! A block snapshot keeps everything about a volume's files, so only Kubernetes can tell a node
//! that its volume was restored. A node that cannot read its claim starts anyway, without that
//! evidence.

use std::time::{Duration, Instant};
use std::{env, thread};

use balsa_consensus::origin::Claim;
use serde_json::Value;

use crate::kubernetes::{Kind, Namespace};

/// The environment variable with the name of the claim that has the data directory.
const VARIABLE: &str = "BALSA_VOLUME_CLAIM";
/// Velero sets this label on each object that it restores.
const RESTORE_LABEL: &str = "velero.io/restore-name";
/// For how long new attempts begin. A new pod's network can be late, and Velero may restore the
/// pod before the RoleBinding. So a refusal is retried too.
const RETRY_FOR: Duration = Duration::from_secs(3);
const RETRY_PAUSE: Duration = Duration::from_millis(250);
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);

/// Asks Kubernetes for the claim that [`VARIABLE`] names. Blocks for up to five seconds.
pub(crate) fn of_pod() -> Option<Claim> {
    let name = env::var(VARIABLE).ok().filter(|name| !name.is_empty())?;
    let claim = Namespace::of_pod(ATTEMPT_TIMEOUT)
        .and_then(|namespace| read(RETRY_FOR, || Ok(namespace.get(Kind::CLAIM, &name)?)));

    if let Err(why) = &claim {
        tracing::warn!(
            "cannot read the volume claim {name}, which {VARIABLE} names: {why}. The node starts \
             anyway, but may not notice if its volume was restored from a snapshot \
             (docs/operating/snapshots.md)"
        );
    }
    claim.ok()
}

/// Calls `get` until it returns a bound claim. After `retry_for`, returns the last error.
fn read(
    retry_for: Duration,
    mut get: impl FnMut() -> Result<Option<Value>, String>,
) -> Result<Claim, String> {
    let deadline = Instant::now() + retry_for;
    loop {
        let claim = get().and_then(|object| identity(&object.ok_or("it does not exist")?));
        if claim.is_ok() || Instant::now() + RETRY_PAUSE > deadline {
            return claim;
        }
        thread::sleep(RETRY_PAUSE);
    }
}

/// An empty field is an error, because it would later differ from the real one, as after a restore.
fn identity(object: &Value) -> Result<Claim, String> {
    Ok(Claim {
        uid: text(&object["metadata"]["uid"]).ok_or("it has no UID")?,
        volume: text(&object["spec"]["volumeName"]).ok_or("it is bound to no volume")?,
        restore: text(&object["metadata"]["labels"][RESTORE_LABEL]),
    })
}

fn text(field: &Value) -> Option<String> {
    field.as_str().filter(|text| !text.is_empty()).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn bound() -> Value {
        json!({"metadata": {"name": "data-balsa-0", "uid": "41"}, "spec": {"volumeName": "pv-7"}})
    }

    #[test]
    fn a_claim_is_known_by_its_uid_its_volume_and_the_restore_that_made_it() {
        let original = Claim { uid: "41".into(), volume: "pv-7".into(), restore: None };
        assert_eq!(identity(&bound()), Ok(original.clone()));

        let mut restored = bound();
        restored["metadata"]["labels"] = json!({"velero.io/restore-name": "monday"});
        assert_eq!(identity(&restored), Ok(Claim { restore: Some("monday".into()), ..original }));
    }

    #[test]
    fn an_incomplete_answer_is_no_identity() {
        let mut unbound = bound();
        unbound["spec"]["volumeName"] = "".into();
        for (answer, why) in [
            (Some(unbound), "it is bound to no volume"),
            (Some(Value::Null), "it has no UID"),
            (None, "it does not exist"),
        ] {
            assert_eq!(read(Duration::ZERO, || Ok(answer.clone())), Err(why.into()));
        }
    }

    #[test]
    fn a_refusal_is_retried_until_the_time_is_over() {
        let mut answers = [Err("forbidden".to_owned()), Ok(Some(bound()))].into_iter();
        let claim = read(Duration::from_secs(60), || answers.next().unwrap());
        assert_eq!(claim.unwrap().uid, "41");

        assert_eq!(read(2 * RETRY_PAUSE, || Err("forbidden".into())), Err("forbidden".into()));
    }
}
