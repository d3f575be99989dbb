//! No method, field, HTTP route or metric that a node of the release serves is gone.

use std::fs;

use prost_reflect::{DescriptorPool, Kind};

use super::traffic::Round;
use super::{Release, SERVER_SOURCE, Surface, assert_none_is_gone, root};
use crate::harness::{Node, Setup, get, until};

/// What a new node of the release offers, and what one of this version does.
async fn of_both(release: &Release, read: impl AsyncFn(&Node) -> Surface) -> [Surface; 2] {
    let mut cluster = release.cluster(Setup { replicas: 1, ..Setup::default() }).await;
    let mut surfaces = [Surface::new(), Surface::new()];
    for surface in &mut surfaces {
        cluster.start_all();
        cluster.ready().await;
        let node = &mut cluster.nodes[0];
        *surface = read(node).await;
        node.kill().await;
        node.lose_volume();
        node.program = None;
    }
    surfaces
}

/// All that clients depend on, in the binary encoding and in JSON.
fn described(pool: &DescriptorPool) -> Surface {
    let mut surface = Surface::new();
    let stream = |is_stream| if is_stream { "stream " } else { "" };
    for method in pool.services().flat_map(|service| service.methods().collect::<Vec<_>>()) {
        let input = format!("{}{}", stream(method.is_client_streaming()), method.input().name());
        let output = format!("{}{}", stream(method.is_server_streaming()), method.output().name());
        surface.insert(format!("{}({input}) returns ({output})", method.full_name()));
        // Only queries can be called with GET.
        let options = method.method_descriptor_proto().options.as_ref();
        let level = options.and_then(|options| options.idempotency_level);
        surface.extend(level.map(|level| format!("{} has level {level}", method.full_name())));
    }
    for field in pool.all_messages().flat_map(|message| message.fields().collect::<Vec<_>>()) {
        let kind = match field.kind() {
            Kind::Message(message) => message.full_name().to_owned(),
            Kind::Enum(values) => values.full_name().to_owned(),
            scalar => format!("{scalar:?}"),
        };
        let repeated = if field.is_list() || field.is_map() { "repeated " } else { "" };
        let (name, number, json) = (field.full_name(), field.number(), field.json_name());
        surface.insert(format!("{repeated}{kind} {name} = {number}, in JSON {json}"));
    }
    for value in pool.all_enums().flat_map(|values| values.values().collect::<Vec<_>>()) {
        surface.insert(format!("{} = {}", value.full_name(), value.number()));
    }
    surface
}

#[tokio::test]
async fn no_method_or_field_is_gone() {
    let Some(release) = Release::newest() else { return };
    let [released, present] = of_both(&release, async |node| {
        let (client, mut surface) = (node.client(), Surface::new());
        for service in client.services().await.unwrap() {
            surface.extend(described(&client.describe(&service).await.unwrap()));
            surface.insert(service);
        }
        surface
    })
    .await;
    for example in [
        "balsa.admin.v1.Operator.Backup(BackupRequest) returns (stream BackupChunk)",
        "uint64 kvstore.v1.PutRequest.ttl_ms = 8, in JSON ttlMs",
    ] {
        assert_none_is_gone(&released, &present, example);
    }
}

#[tokio::test]
async fn no_http_route_is_gone() {
    let Some(release) = Release::newest() else { return };
    // Strings in the server's source that look like a path. The release tells which are routes.
    let pattern = r#""/[a-z0-9._/-]*""#;
    let search = ["grep", "-ohIE", pattern, release.commit, "--", SERVER_SOURCE];
    let found = String::from_utf8(Release::git(&search)).unwrap();
    let paths: Surface = found.lines().map(|path| path.trim_matches('"').to_owned()).collect();

    let [released, present] = of_both(&release, async |node| {
        let answer = async |address: &str, path: &str| {
            let address = address.parse().unwrap();
            until(&format!("{path} is answered"), async || get(address, path).await).await
        };
        let mut surface = Surface::new();
        for (port, address) in [("client", node.address()), ("HTTP", node.http_address())] {
            for path in &paths {
                let answer = answer(&address, path).await;
                if let Some(head) = answer.strip_prefix("HTTP/1.1 200") {
                    let content = head.lines().find_map(|it| it.strip_prefix("content-type: "));
                    surface.insert(format!("GET {path} at the {port} port: {}", content.unwrap()));
                }
            }
        }
        let openapi = answer(&node.address(), "/openapi.json").await;
        let json = &openapi[openapi.find('{').unwrap()..=openapi.rfind('}').unwrap()];
        let openapi: serde_json::Value = serde_json::from_str(json).unwrap();
        for (path, verbs) in openapi["paths"].as_object().unwrap() {
            surface.extend(verbs.as_object().unwrap().keys().map(|verb| format!("{verb} {path}")));
        }
        surface
    })
    .await;
    for example in
        ["GET /livez at the HTTP port: text/plain; charset=utf-8", "post /kvstore.v1.KvStore/Put"]
    {
        assert_none_is_gone(&released, &present, example);
    }
}

/// Each metric in `docs/reference/metrics.md` with its type and labels. Another test generates that
/// table from the code, so it also has the metrics for which a healthy node has no series.
fn documented(document: &str) -> Surface {
    let mut surface = Surface::new();
    for row in document.lines().filter(|line| line.starts_with("| `")) {
        let row = row.replace(['`', ' '], "");
        let cells: Vec<_> = row.split('|').skip(1).collect();
        surface.insert(format!("{} {}", cells[1], cells[0]));
        let labels = cells[2].split(',').filter(|label| !label.is_empty());
        surface.extend(labels.map(|label| format!("{} {}{{{label}}}", cells[1], cells[0])));
    }
    surface
}

/// The name of each series, alone and with each of its labels.
fn scraped(metrics: &str) -> Surface {
    let mut surface = Surface::new();
    let (_, metrics) = metrics.split_once("\r\n\r\n").unwrap();
    for series in metrics.lines().filter(|line| !line.starts_with('#')) {
        let name = series.split([' ', '{']).next().unwrap();
        let labels = series.split(['{', ',']).filter_map(|label| label.split_once("=\""));
        surface.extend(labels.map(|(label, _)| format!("{name}{{{label}}}")));
        surface.insert(name.to_owned());
    }
    surface
}

#[tokio::test]
async fn no_metric_is_gone() {
    let Some(release) = Release::newest() else { return };
    let [mut released, mut present] = of_both(&release, async |node| {
        let (round, client) = (Round::new("key", 0), node.client());
        round.send(&client).await;
        round.assert_kept(&client).await;
        scraped(&node.tells("/metrics").await)
    })
    .await;
    const METRICS_PAGE: &str = "docs/reference/metrics.md";
    released.extend(documented(&release.text(METRICS_PAGE)));
    present.extend(documented(&fs::read_to_string(root().join(METRICS_PAGE)).unwrap()));
    for example in ["balsa_commands_total{code}", "gauge balsa_peer_reachable{peer}"] {
        assert_none_is_gone(&released, &present, example);
    }
}
