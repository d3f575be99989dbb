//! REST paths of a module's methods.

use balsa_engine::command::Outcome;
use bytes::Bytes;
use serde_json::{Value, json};

use super::Server;
use super::fake::{ATTIC, Fake, SHELF, TEST};
use super::web::{JSON, Reply, curl, failure};

async fn server() -> Server {
    Server::start(Fake::serving(&[&SHELF])).await
}

/// What the method got, which is also its response.
#[track_caller]
fn called(reply: &Reply) -> Value {
    assert_eq!(reply.code, 200, "{reply:?}");
    reply.json()
}

#[tokio::test]
async fn fields_are_in_the_path_the_query_and_the_body() {
    let server = server().await;
    for (verb, path, body, expected) in [
        ("GET", "/v1/books/tin%20drum", "", json!({"name": "tin drum"})),
        (
            "GET",
            "/v1/books/a?pages=7&lent=true&tags=x&tags=y&next.name=b&next.next.pages=9",
            "",
            json!({
                "name": "a", "pages": "7", "lent": true, "tags": ["x", "y"],
                "next": {"name": "b", "next": {"pages": "9"}},
            }),
        ),
        ("PUT", "/v1/books/a", r#"{"pages": 7}"#, json!({"name": "books/a", "pages": "7"})),
        (
            "POST",
            "/v1/books/a/next",
            r#"{"name": "b"}"#,
            json!({"name": "a", "next": {"name": "b"}}),
        ),
        ("POST", "/v1/books/a:archive", "", json!({"name": "books/a"})),
        (
            "PUT",
            "/v1/books/a?shelf_mark=x",
            r#"{"name": "b", "shelf_mark": "x"}"#,
            json!({"name": "books/a", "shelfMark": "x"}),
        ),
    ] {
        let headers = if body.is_empty() { &[] } else { JSON };
        assert_eq!(called(&curl(&server, verb, path, headers, body).await), expected, "{path}");
    }
    let methods = server.fake.commands().into_iter().map(|command| command.method);
    let expected = ["Put", "Put", "Archive", "Put"].map(|name| format!("/shelf.v1.Shelf/{name}"));
    assert_eq!(methods.collect::<Vec<_>>(), expected);
}

#[tokio::test]
async fn a_field_that_appears_twice_is_rejected() {
    let server = server().await;
    for (verb, path, body) in [
        ("POST", "/shelf.v1.Shelf/Put", r#"{"lent": true, "lent": false}"#),
        ("PUT", "/v1/books/a", r#"{"next": {"lent": true, "lent": false}}"#),
        ("PUT", "/v1/books/a", r#"{"shelf_mark": "x", "shelfMark": "y"}"#),
        ("PUT", "/v1/books/a?shelfMark=x", r#"{"shelf_mark": "x", "shelfMark": "y"}"#),
        ("PUT", "/v1/books/a?shelfMark=x", r#"{"shelf_mark": "y"}"#),
        ("POST", "/v1/books/a/next?next.name=b", r#"{"name": "c"}"#),
        ("GET", "/v1/books/a?name=b", ""),
        ("GET", "/v1/books/a?next.shelf_mark=x&next.shelfMark=y", ""),
        ("GET", "/shelf.v1.Shelf/Get?pages=1&pages=2", ""),
        ("GET", "/shelf.v1.Shelf/Get?message=%7B%7D&message=", ""),
    ] {
        let reply = curl(&server, verb, path, JSON, body).await;
        assert_eq!(reply.failure(), failure(400, "invalid_argument", "INVALID_MESSAGE"), "{path}");
        assert!(reply.json()["message"].to_string().contains("appears twice"), "{reply:?}");
    }
    assert!(server.fake.commands().is_empty() && server.fake.queries().is_empty());
}

#[tokio::test]
async fn a_post_to_a_method_rejects_only_the_parameters_that_name_its_fields() {
    let server = server().await;
    let put = async |query: &str, kind: &str, body: &'static str| {
        let path = format!("/shelf.v1.Shelf/Put?{query}");
        curl(&server, "POST", &path, &[("content-type", kind)], body).await
    };

    let queries =
        "lent=true lent a=1&shelf_mark=x shelfMark=x Shelf-Mark=x next.lent=1 tags%5B%5D=x";
    for query in queries.split(' ') {
        for (kind, body) in [
            ("application/json", "{}"),
            ("application/proto", ""),
            ("application/grpc-web", "\0\0\0\0\0"),
        ] {
            let reply = format!("{:?}", put(query, kind, body).await);
            assert!(reply.replace("%20", " ").contains("names the field"), "{query}: {reply}");
        }
    }
    assert!(server.fake.commands().is_empty());

    let others = put("utm_source=a&_=1&_name=b&names=c&a.name=d&%ff", "application/json", "{}");
    assert_eq!(called(&others.await), json!({}));
}

#[tokio::test]
async fn the_path_with_more_text_counts() {
    let server = server().await;
    for (path, expected) in [
        ("/v1/books/first", json!({})),
        ("/v1/books/a", json!({"name": "a"})),
        ("/v1/books/a/b", json!({"name": "books/a/b"})),
        ("/v1/films/a", json!({"name": "films/a"})),
    ] {
        assert_eq!(called(&curl(&server, "GET", path, &[], "").await), expected, "{path}");
    }
}

#[tokio::test]
async fn a_path_of_two_modules_belongs_to_the_one_whose_name_comes_first() {
    let server = Server::start(Fake::serving(&[&SHELF, &ATTIC])).await;
    for (path, method) in [
        ("/v1/books/a", "/attic.v1.Attic/Get"),
        // The path with more text has precedence.
        ("/v1/books/first", "/shelf.v1.Shelf/Get"),
    ] {
        called(&curl(&server, "GET", path, &[], "").await);
        assert_eq!(server.fake.queries().pop().unwrap().method, method);
    }
}

#[tokio::test]
async fn a_method_has_up_to_16_paths() {
    let server = Server::start(Fake::serving(&[&ATTIC])).await;
    for (path, code) in [("/v1/attic/15", 200), ("/v1/attic/16", 404)] {
        assert_eq!(curl(&server, "GET", path, &[], "").await.code, code, "{path}");
    }
}

#[tokio::test]
async fn requests_that_fit_no_rest_rule_are_refused() {
    let server = server().await;
    let deep = format!("/v1/books/a?{}name=b", "next.".repeat(1600));
    for (verb, path, body, status) in [
        ("GET", "/v1/books/a?size=7", "", failure(400, "invalid_argument", "INVALID_MESSAGE")),
        ("GET", "/v1/books/a?pages=many", "", failure(400, "invalid_argument", "INVALID_MESSAGE")),
        ("GET", "/v1/books/a?pages=%FF", "", failure(400, "invalid_argument", "INVALID_MESSAGE")),
        ("GET", &deep, "", failure(400, "invalid_argument", "INVALID_MESSAGE")),
        ("PUT", "/v1/books/a", "[7]", failure(400, "invalid_argument", "INVALID_MESSAGE")),
        ("PUT", "/v1/books/a", "nonsense", failure(400, "invalid_argument", "INVALID_MESSAGE")),
        ("DELETE", "/v1/books/a", "", failure(405, "unimplemented", "UNKNOWN_METHOD")),
        ("PUT", "/v1/books/a/b", "", failure(405, "unimplemented", "UNKNOWN_METHOD")),
        ("POST", "/v2/books/a", "", failure(404, "unimplemented", "UNKNOWN_METHOD")),
        ("POST", "/v1/never/a", "", failure(405, "unimplemented", "UNKNOWN_METHOD")),
    ] {
        let refused = curl(&server, verb, path, &[], body).await;
        assert_eq!(refused.failure(), status, "{verb} {path}");
    }
    let form = [("content-type", "application/x-www-form-urlencoded")];
    assert_eq!(curl(&server, "PUT", "/v1/books/a", &form, "{}").await.code, 415);
    assert!(server.fake.commands().is_empty());
    let never = curl(&server, "GET", "/v1/never/a", &[], "").await;
    assert_eq!(called(&never), json!({"name": "never/a"}), "a command has no path for GET");
    assert!(server.fake.commands().is_empty());
}

#[tokio::test]
async fn a_path_of_a_new_module_is_looked_up() {
    let server = Server::start(Fake::serving(&[&TEST])).await;
    server.fake.refresh_brings(Ok(&[&SHELF]));
    server.fake.outcome(Outcome::Ok(Bytes::new()));
    assert_eq!(called(&curl(&server, "GET", "/v1/books/a", &[], "").await), json!({}));
}

#[tokio::test]
async fn openapi_describes_all_methods_and_their_paths() {
    let server = Server::start(Fake::serving(&[&SHELF, &TEST])).await;
    let document = called(&curl(&server, "GET", "/openapi.json", &[], "").await);
    let paths: Vec<_> = document["paths"].as_object().unwrap().keys().collect();
    let expected = [
        "/shelf.v1.Shelf/Archive",
        "/shelf.v1.Shelf/Get",
        "/shelf.v1.Shelf/Put",
        "/test.v1.Test/Get",
        "/test.v1.Test/Put",
        "/v1/books/first",
        "/v1/books/{booksId}",
        "/v1/books/{booksId}:archive",
        "/v1/books/{name}/next",
        "/v1/{name}",
    ];
    assert_eq!(paths, expected);
    let book = json!({"$ref": "#/components/schemas/shelf.v1.Book"});
    let put = &document["paths"]["/v1/books/{booksId}"]["put"];
    assert_eq!(put["requestBody"]["content"]["application/json"]["schema"], book);
    assert_eq!(put["parameters"].as_array().unwrap().len(), 2);
    let get = &document["paths"]["/v1/books/{booksId}"]["get"];
    assert_eq!(get["parameters"][0]["in"], "path");
    assert_eq!(
        get["parameters"][1],
        json!({
            "name": "pages", "in": "query", "required": false,
            "schema": {"type": "string", "pattern": "^-?[0-9]+$"},
        })
    );
    let schema = &document["components"]["schemas"]["shelf.v1.Book"]["properties"];
    assert_eq!((&schema["next"], &schema["lent"]), (&book, &json!({"type": "boolean"})));
}
