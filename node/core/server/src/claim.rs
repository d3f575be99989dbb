//! Reads the pod's PersistentVolumeClaim. [`balsa_consensus::origin`] says when, and what it means.

use std::env;
use std::time::Duration;

use balsa_consensus::origin::{Claim, ClaimAnswer};
use serde_json::Value;

use crate::kubernetes::{Kind, Namespace};

/// The environment variable with the name of the claim that has the data directory.
const VARIABLE: &str = "BALSA_VOLUME_CLAIM";
const TIMEOUT: Duration = Duration::from_secs(2);

/// Asks Kubernetes for the claim that [`VARIABLE`] names. Blocks for up to [`TIMEOUT`].
pub(crate) fn of_pod() -> ClaimAnswer {
    let Some(name) = env::var(VARIABLE).ok().filter(|name| !name.is_empty()) else {
        return ClaimAnswer::Absent;
    };
    match Namespace::of_pod(TIMEOUT).and_then(|api| identity(api.get(Kind::CLAIM, &name)?)) {
        Ok(claim) => ClaimAnswer::Known(claim),
        Err(why) => ClaimAnswer::Unknown(format!(
            "cannot read the volume claim {name}, which {VARIABLE} names: {why}"
        )),
    }
}

/// An empty UID is an error, because it would later differ from the real one, as after a restore.
fn identity(object: Option<Value>) -> Result<Claim, String> {
    let object = object.ok_or("it does not exist")?;
    let uid = object["metadata"]["uid"].as_str().filter(|uid| !uid.is_empty());
    let volume = object["spec"]["volumeName"].as_str().unwrap_or_default();
    Ok(Claim { uid: uid.ok_or("it has no UID")?.into(), volume: volume.into() })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_an_answer_with_a_uid_is_a_claim() {
        let bound = |uid| json!({"metadata": {"uid": uid}, "spec": {"volumeName": "pv-7"}});
        let claim = Claim { uid: "41".into(), volume: "pv-7".into() };
        assert_eq!(identity(Some(bound("41"))), Ok(claim));

        for (answer, why) in [
            (Some(bound("")), "it has no UID"),
            (Some(Value::Null), "it has no UID"),
            (None, "it does not exist"),
        ] {
            assert_eq!(identity(answer), Err(why.into()));
        }
    }
}
