//! What a user has probably meant, when a name is unknown.

use std::collections::BTreeSet;

use balsa_client::Client;

use super::output::Terminal;

/// Allows about one wrong letter in three.
const SIMILARITY_MIN: f64 = 0.65;

/// How much a name resembles the one that was typed, from 0 to 1. Its beginning is enough.
pub(crate) fn similarity(typed: &str, name: &str) -> f64 {
    let [typed, name] = [typed, name].map(|it| it.to_lowercase().replace('_', "-"));
    let beginning: String = name.chars().take(typed.chars().count()).collect();
    let of = |text: &str| strsim::normalized_damerau_levenshtein(&typed, text);
    of(&name).max(of(&beginning) * 0.9)
}

/// The name that is most similar, if any is similar enough.
pub(crate) fn closest<T>(rated: impl Iterator<Item = (f64, T)>) -> Option<T> {
    let similar = rated.filter(|(similarity, _)| *similarity >= SIMILARITY_MIN);
    similar.max_by(|a, b| a.0.total_cmp(&b.0)).map(|(_, name)| name)
}

/// Says so if a command has found nothing because the cluster has no such module. Programs that read
/// JSON need no such line.
pub(crate) async fn note_unknown_module(typed: &str, client: &Client, terminal: &mut Terminal) {
    if !terminal.is_json()
        && let Some(hint) = unknown_module(typed, client).await
    {
        terminal.note(&format!("hint: {hint}"));
    }
}

/// A hint if the cluster knows no module of this name. Nothing if it does not answer.
pub(crate) async fn unknown_module(typed: &str, client: &Client) -> Option<String> {
    // First, since the status waits for nodes that do not answer.
    if typed.is_empty() || !client.module_history(typed).await.ok()?.is_empty() {
        return None;
    }

    let nodes = client.status().await.ok()?.nodes;
    let active: BTreeSet<_> = nodes.iter().flat_map(|it| &it.modules).map(|it| &*it.name).collect();
    if active.contains(typed) {
        return None;
    }

    let meant = match closest(active.iter().map(|name| (similarity(typed, name), name))) {
        Some(name) => format!("did you mean {name}?"),
        None => format!("there are: {}", Vec::from_iter(active.iter().copied()).join(", ")),
    };
    Some(format!("no module is called {typed:?}; {meant}"))
}
