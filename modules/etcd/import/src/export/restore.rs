//! The commands that raise the revision of an etcd.

use anyhow::Result;

use crate::connection::Connection;
use crate::proto::etcdserverpb::{MemberListRequest, MemberListResponse};

/// Tells the operator how to add `bump` to etcd's revision. Commands are indented.
pub(super) async fn steps(etcd: &Connection, newest: i64, bump: u64) -> Result<String> {
    let MemberListResponse { members, .. } =
        etcd.call("/etcdserverpb.Cluster/MemberList", MemberListRequest::default()).await?;
    let peers = members.iter().flat_map(|member| {
        member.peer_ur_ls.iter().map(move |url| format!("{}={url}", member.name))
    });
    let cluster = quote(&peers.collect::<Vec<_>>().join(","));
    let mut lines = vec![
        format!("\nBefore you start the clients, move etcd above revision {newest}:"),
        "1. Save a snapshot, and copy it to each member:".into(),
        format!("    etcdctl {} snapshot save balsa-export.db", client_flags(etcd)),
        "2. Stop all members. On each, run its command as etcd's user:".into(),
    ];
    for member in &members {
        let (name, urls) = (quote(&member.name), quote(&member.peer_ur_ls.join(",")));
        lines.push(format!(
            "    etcdutl snapshot restore balsa-export.db --name={name} --data-dir={name}.restored \
             --bump-revision={bump} --mark-compacted --initial-advertise-peer-urls={urls} \
             --initial-cluster={cluster} --initial-cluster-token=balsa-export-{newest}"
        ));
    }
    lines.push("3. Start each member with that directory in place of its --data-dir.".into());
    lines.push("4. Run this export again: it checks the keys, and raises their revisions.".into());
    Ok(lines.join("\n"))
}

/// etcdctl asks for the password itself.
fn client_flags(etcd: &Connection) -> String {
    let mut flags = vec![format!("--endpoints={}", quote(&etcd.url))];
    for (flag, file) in [("cacert", &etcd.tls.ca), ("cert", &etcd.tls.cert), ("key", &etcd.tls.key)]
    {
        flags
            .extend(file.iter().map(|file| format!("--{flag}={}", quote(&file.to_string_lossy()))));
    }
    flags.extend(etcd.login.iter().map(|login| format!("--user={}", quote(&login.name))));
    flags.join(" ")
}

/// One word for a shell.
fn quote(text: &str) -> String {
    if text.chars().all(|each| each.is_ascii_alphanumeric() || "-_./:,=".contains(each)) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}
