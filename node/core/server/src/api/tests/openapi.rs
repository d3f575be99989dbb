//! `/openapi.json`, and a client that is generated from it.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::Server;
use super::fake::{ATTIC, Fake, SHELF};
use super::rules::SHOP;
use super::web::curl;

async fn document(server: &Server) -> Value {
    curl(server, "GET", "/openapi.json", &[], "").await.json()
}

/// The path, the verb and the contents of each.
fn operations(document: &Value) -> Vec<(&str, &str, &Value)> {
    let paths = document["paths"].as_object().unwrap().iter();
    let all = paths.flat_map(|(path, verbs)| {
        verbs.as_object().unwrap().iter().map(move |(verb, it)| (&**path, &**verb, it))
    });
    all.collect()
}

#[tokio::test]
async fn each_operation_has_an_id_and_a_path_that_calls_its_method() {
    let server = Server::start(Fake::serving(&[&SHOP])).await;
    let document = document(&server).await;
    let rest = operations(&document).into_iter().filter(|(path, ..)| path.starts_with("/v1"));
    let mut lines = Vec::new();
    for (path, verb, operation) in rest {
        let id = operation["operationId"].as_str().unwrap();
        lines.push(format!("{verb} {path} {}", id.trim_start_matches("google.api.Shop.")));
        if !id.contains("Watch") {
            let path = path.replace(['{', '}'], "");
            assert_eq!(curl(&server, &verb.to_uppercase(), &path, &[], "").await.code, 200);
            let method = match verb {
                "get" | "head" => server.fake.queries().pop().unwrap().method,
                _ => server.fake.commands().pop().unwrap().method,
            };
            assert!(id.starts_with(&method[1..].replace('/', ".")), "{id}");
        }
    }
    insta::assert_snapshot!(lines.join("\n"), @"
    post /v1/any Put.rest4
    put /v1/bills/{name} Put.rest2
    get /v1/files/{name} Get.rest3
    patch /v1/files/{name} Put.rest
    get /v1/files/{name}/{segment} Get.rest4
    head /v1/head Get.rest8
    get /v1/item Get.rest5
    post /v1/raw Upload.rest
    get /v1/shops/{shopsId} Get.rest
    get /v1/shops/{shopsId}/orders/{ordersId} Get.rest2
    get /v1/shops/{shopsId}:watch Watch.rest
    get /v1/state Get.rest7
    get /v1/tags Get.rest6
    ");
}

#[tokio::test]
async fn ids_and_paths_of_several_modules_do_not_collide() {
    let server = Server::start(Fake::serving(&[&SHOP, &SHELF, &ATTIC])).await;
    let document = document(&server).await;
    let operations = operations(&document);
    let ids: BTreeSet<_> = operations.iter().map(|it| it.2["operationId"].as_str()).collect();
    assert_eq!(ids.len(), operations.len());
    let served = &document["paths"]["/v1/books/{name}"]["get"];
    assert_eq!(served["operationId"], "attic.v1.Attic.Get.rest");
}

#[tokio::test]
async fn the_document_has_comments_headers_and_the_bearer_scheme() {
    let document = document(&Server::start(Fake::serving(&[&SHOP])).await).await;
    assert_eq!(
        document["tags"],
        json!([{"name": "google.api.Shop", "description": "Sells things."}])
    );
    let order = &document["components"]["schemas"]["google.api.Order"];
    assert_eq!(order["description"], "What a customer\nhas asked for.");
    assert_eq!(order["properties"]["name"]["description"], "Unique in its shop.");
    let files = &document["paths"]["/v1/files/{name}"];
    assert_eq!(files["get"]["description"], "Finds an order.");
    assert_eq!(files["get"]["parameters"][0]["description"], "Unique in its shop.");
    assert_eq!(files["patch"]["parameters"][0]["description"], "The field `first_item.id`.");
    let names = |verb: &str| {
        let parameters = files[verb]["parameters"].as_array().unwrap().iter();
        parameters.map(|it| it["name"].as_str().unwrap()).collect::<Vec<_>>().join(" ")
    };
    let (common, bill) = ("state paid cents tags code at", "bill.contentType bill.data");
    assert_eq!(names("get"), format!("name {common} firstItem.id firstItem.count {bill}"));
    assert_eq!(names("patch"), format!("name name {common} {bill} idempotency-key"));
    assert_eq!(document["components"]["securitySchemes"]["bearer"]["scheme"], "bearer");
    assert_eq!(document["security"], json!([{"bearer": []}, {}]));
}

#[tokio::test]
async fn each_request_body_is_required() {
    let document = document(&Server::start(Fake::serving(&[&SHOP])).await).await;
    for (path, verb) in [("/google.api.Shop/Put", "post"), ("/v1/files/{name}", "patch")] {
        assert_eq!(document["paths"][path][verb]["requestBody"]["required"], true, "{path}");
    }
    assert_eq!(document["paths"]["/v1/files/{name}"]["get"].get("requestBody"), None);
}

mod long {
    use balsa_protocol::command::{Policy, Token};
    use tokio::process::Command;

    use super::*;

    const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../..");

    async fn run(command: &mut Command) -> String {
        let ran = command.output().await.expect("`.ci/setup long` installs it");
        let said = String::from_utf8_lossy(&[ran.stdout, ran.stderr].concat()).into_owned();
        assert!(ran.status.success(), "{said}");
        said
    }

    #[tokio::test]
    #[ignore = "long"]
    async fn a_generated_client_calls_a_module() {
        let (fake, dir) = (Fake::serving(&[&SHOP]), tempfile::tempdir().unwrap());
        let hash = blake3::hash(b"secret").as_bytes().to_vec().into();
        fake.set_policy(Policy {
            tokens: vec![Token { name: "ci".into(), hash }],
            ..<_>::default()
        });
        let server = Server::start(fake).await;
        std::fs::write(dir.path().join("api.json"), document(&server).await.to_string()).unwrap();
        let program = |name: &str| {
            let mut command = Command::new(format!("{ROOT}/target/openapi/bin/{name}"));
            command.current_dir(&dir).env("PYTHONPATH", dir.path()).env("NO_PROXY", "*");
            command.env("PATH", format!("{ROOT}/target/openapi/bin"));
            command
        };
        let generate = "generate --path api.json --meta none --output-path shop";
        let said = run(program("openapi-python-client").args(generate.split(' '))).await;
        assert!(!said.contains("Endpoint will not be generated"), "{said}");
        let script = format!("{ROOT}/node/tests/clients/generated.py");
        run(program("python").arg(script).arg(format!("http://{}", server.addr))).await;
        let put = &server.fake.commands()[0];
        assert_eq!((put.key.as_deref(), &*put.caller), (Some("k-1"), "token:ci"));
    }
}
