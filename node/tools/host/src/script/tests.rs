//! Steps and their lines. Whole scripts run in `node/tests/scripts`.

use balsa_engine::testing::{engine, module_wasm, on_a_wasm_thread};

use super::*;
use crate::{Activation, Code, Host};

fn host_with(package: &str) -> Host {
    let mut host = Host::new(engine(), 0).unwrap();
    let code = Code::load(host.engine(), module_wasm(package)).unwrap();
    host.activate(&code, &Activation::default()).unwrap();
    host
}

fn step(line: &str, host: &Host) -> Step {
    examples(line.as_bytes(), host).unwrap().remove(0)
}

#[test]
fn a_step_is_written_as_it_was_read() {
    let script = r#"
        {"call":"Numbers/Set","request":{"name":"\"ä\n","number":"-1"},"as":"jwt:a","key":"k"}
        {"call":"Callers/Whoami","roles":["r"],"claims":{"g":["b","a"]},"metadata":{"x":"1"}}
        {"call":"Alarms/Schedule","request":"1.500s"}
        {"call":"Echoes/Measure","requests":[{},{"payload":{"body":"AA=="}}]}
        # An unknown field, and no message at all.
        {"call":"Numbers/Set","request_base64":"eAE="}
        {"call":"Numbers/Set","request_base64":"/w=="}
        {"answer":"a","skip":2,"status":200,"json":{"a":1},"headers":{"etag":"x"}}
        {"answer":"a","status":402,"body":"{ }"}
        {"answer":"a","status":200,"body_base64":"/w=="}
        {"answer":"a","code":"NOT_FOUND","message":"no"}
        {"answer":"a","response_base64":"CAE="}
        {"answer":"a","outcome":"lost"}
        {"answer":"a","outcome":"unknown"}
        {"answer":"a","outcome":"unsent"}
        {"advance":"1year 2months 3days 4h 1ms","limit":9}
        {"outage":"0s"}
        {"rollback":"a","allow":["b"],"wait":false}
        {"grant":"module:a","roles":["r"]}
        {"target":"a","give_up_after_ms":9,"retry_on":[],"at_most_once":true}
        {"work":2}
        {"elect":true}
        {"retry":true}
        {"poll":1}
        {"close":1}
        {"seed":18446744073709551615}
        {"index":9}"#;
    let host = on_a_wasm_thread(|| host_with("balsa-sdk-fixture"));
    for (_, line) in lines(script.as_bytes()).map(Result::unwrap) {
        assert_eq!(step(&line, &host).to_line(&host), line);
    }
}

#[test]
fn looking_ahead_leaves_no_trace() {
    on_a_wasm_thread(|| {
        let host = &mut host_with("balsa-sdk-declared");
        step(r#"{"call":"Plan","request":{"names":["refuse"]}}"#, host).run(host).unwrap();
        let mark = host.mark().unwrap();
        let done = Step::Advance { ms: 1, limit: None }.run(host).unwrap();
        assert_eq!(done.finding.unwrap().kind, Kind::Stuck);
        let after = (host.view().progress().digest(), host.index(), host.now_ms());
        host.reset(&mark).unwrap();
        host.advance(1).unwrap();
        assert_eq!(after, (host.view().progress().digest(), host.index(), host.now_ms()));
    });
}
