//! `balsa module wait FILE`: waits for the cluster's decision about a version in the nodes' files.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use balsa_protocol::admin::unused_file::Why;
use balsa_protocol::admin::{ModuleSpec, NodeStatus, StageKind, StatusResponse};
use balsa_protocol::command::Activation;
use balsa_protocol::ids::ModuleHash;

use crate::common::push::{is_refused, report_outcome};
use crate::common::{Error, Exit, Session, TIMEOUT, code, describe};

const INTERVAL: Duration = Duration::from_millis(500);
/// Without `--timeout`, for all but the review.
const PATIENCE: Duration = Duration::from_secs(300);
/// How long a change of the files can take to reach the leader, in a pod and elsewhere.
const KUBELET_DELAY: Duration = Duration::from_secs(120);
const FILES_DELAY: Duration = Duration::from_secs(5);

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// The version to wait for: a .wasm file, or a .wasm.zst
    #[arg(value_name = "FILE")]
    file: PathBuf,
}

/// How far the cluster is with a version.
enum Progress<'a> {
    Active(&'a Activation),
    Rejected(&'a Activation),
    /// By a newer request, in words.
    Replaced(&'a str),
    Waiting {
        stage: String,
        is_in_review: bool,
    },
}

pub(super) async fn run(args: &Args, session: &mut Session<'_>) -> Result<Exit, Error> {
    let wasm = code::read(&args.file, session.terminal)?;
    let (name, hash) = (code::inspect(&args.file, &wasm)?.metadata.name, ModuleHash::of(&wasm));
    let client = session.operator(TIMEOUT).await?;
    let timeout = session.global.timeout;
    let is_pod = std::env::var_os("KUBERNETES_SERVICE_HOST").is_some();
    let files_delay = if is_pod { KUBELET_DELAY } else { FILES_DELAY };

    let (began, mut said) = (Instant::now(), String::new());
    let mut deadline = began + timeout.unwrap_or(PATIENCE);
    let earlier = client.module_history(&name).await?.last().map_or(0, |row| row.index);
    loop {
        let status = client.status().await?;
        // The leader rejects a file under the name in its [[module]], also if that name is wrong.
        let listed = specs(&status.nodes).filter(|spec| *spec.hash == hash.0);
        let name = listed.max_by_key(|spec| spec.name == name).map_or(&name, |spec| &spec.name);
        let history = client.module_history(name).await?;
        let is_late = Instant::now() >= deadline;
        let stage = match progress(name, &hash.0, &status, &history) {
            // The same code may be on its way with other settings, such as an `allow`.
            Progress::Rejected(row)
                if row.index <= earlier && began.elapsed() < files_delay && !is_late =>
            {
                "this version was rejected before; waiting for newer settings".to_owned()
            }
            Progress::Replaced(by) => {
                session.terminal.note(&describe::replaced_file(name, by));
                return Ok(Exit::Rejected);
            }
            Progress::Active(row) | Progress::Rejected(row) => {
                return report_outcome(&client, row, session.terminal).await;
            }
            Progress::Waiting { stage, is_in_review } => {
                if is_in_review && timeout.is_none() {
                    deadline = Instant::now() + PATIENCE;
                }
                stage
            }
        };

        if is_late {
            let last = format!("waited for {} s", began.elapsed().as_secs());
            return Err(Error::Undecided { stage, last });
        }
        if stage != said {
            session.terminal.note(&stage);
            said = stage;
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

/// The modules in the files of `nodes`.
fn specs<'a>(
    nodes: impl IntoIterator<Item = &'a NodeStatus>,
) -> impl Iterator<Item = &'a ModuleSpec> {
    nodes.into_iter().flat_map(|node| &node.desired).flat_map(|desired| &desired.modules)
}

fn progress<'a>(
    name: &str,
    hash: &[u8],
    status: &'a StatusResponse,
    history: &'a [Activation],
) -> Progress<'a> {
    let waiting = |stage: String| Progress::Waiting { stage, is_in_review: false };
    let unused = status.unused_files.iter().find(|it| it.name == name && it.hash == hash);
    let unused = unused.and_then(|it| it.why.as_ref());
    // The code may be active although its settings are refused.
    let refusal = history.iter().find(|row| unused == Some(&Why::RefusedIndex(row.index)));
    if let Some(row) = refusal.filter(|row| row.hash == hash) {
        return Progress::Rejected(row);
    }

    let modules = status.nodes.iter().flat_map(|node| &node.modules);
    let active = modules.filter(|it| it.name == name).max_by_key(|it| it.generation);
    let activation = history.iter().rfind(|row| !is_refused(row)).filter(|row| row.hash == hash);
    if let Some(row) = activation.filter(|_| active.is_some_and(|it| it.hash == hash)) {
        return Progress::Active(row);
    }
    if let Some(change) = status.changes.iter().find(|it| it.name == name && it.hash == hash) {
        let is_in_review = matches!(change.stage_kind(), StageKind::Rehearsing | StageKind::Trial);
        return Progress::Waiting { stage: change.stage.clone(), is_in_review };
    }

    let has_file =
        |node: &&NodeStatus| specs([*node]).any(|spec| spec.name == name && spec.hash == hash);
    let (having, lacking): (Vec<_>, Vec<_>) = status.nodes.iter().partition(has_file);
    if having.len() <= lacking.len() {
        let names: Vec<_> = lacking.iter().map(|node| node.name.as_str()).collect();
        let problem = lacking.iter().find_map(|node| node.problems.first());
        let problem = problem.map(|text| format!("; {text}")).unwrap_or_default();
        return waiting(format!("waiting for the files of {}{problem}", names.join(", ")));
    }

    match (unused, history.iter().rfind(|row| row.hash == hash)) {
        (Some(Why::AwaitsUpgrade(_)), _) => waiting("waiting until the upgrade is finished".into()),
        (Some(Why::ReplacedBy(by)), _) => Progress::Replaced(by),
        (_, Some(row)) if is_refused(row) => Progress::Rejected(row),
        _ => waiting("waiting for the leader".into()),
    }
}
