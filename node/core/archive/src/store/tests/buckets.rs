use std::collections::HashSet;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, stream};
use parking_lot::Mutex;

use super::s3::{Fault, Proxy, S3};
use super::{LARGE, keeps_the_promises, noise, wait_until};
use crate::store::bucket::Variables;
use crate::store::{Kind, OnOutage, Store};

fn start() -> Option<(S3, Store)> {
    let s3 = S3::start()?;
    let store = Store::open_with(&s3.url("top").parse().unwrap(), s3.variables()).unwrap();
    Some((s3, store))
}

/// The first attempt at each request meets the fault.
fn once(s3: &S3, fault: Fault) {
    let mut seen = HashSet::new();
    s3.inject(move |request| seen.insert(request.to_owned()).then_some(fault));
}

#[tokio::test]
async fn s3_keeps_the_promises() {
    let Some((s3, store)) = start() else { return };
    keeps_the_promises(&store).await;
    assert!(s3.get("top/large").unwrap() == noise(1, LARGE));
    assert_eq!(s3.unfinished_uploads(), 0);
    // Object Lock demands a signed checksum. The server has verified both.
    for upload in s3.proxy.requests().iter().filter(|it| it.starts_with("PUT")) {
        assert!(upload.contains("content-md5: ") && upload.contains("content-md5;"), "{upload}");
    }
}

#[tokio::test]
async fn without_conditions_a_name_is_checked_before_it_is_taken() {
    let Some((s3, store)) = start() else { return };
    let variables = s3.variables().into_iter().chain([("AWS_CONDITIONAL_PUT", "disabled".into())]);
    let store = Store::open_with(store.place(), variables).unwrap();
    store.prepare().await.unwrap();
    for (name, size) in [("small", 1000), ("large", LARGE)] {
        store.put(name, noise(1, size)).await.unwrap();
        assert_eq!(store.put(name, noise(2, size)).await.unwrap_err().kind, Kind::Exists);
        assert!(store.get(name).await.unwrap() == noise(1, size));
    }
    assert!(!s3.proxy.requests().concat().contains("if-none-match"));
}

#[tokio::test]
async fn a_reader_waits_through_outages_and_says_so() {
    static NOTES: Mutex<String> = Mutex::new(String::new());
    let Some((s3, store)) = start() else { return };
    store.put("file", noise(1, 100_000)).await.unwrap();
    let note: fn(&str) = |line| NOTES.lock().push_str(line);
    let on_outage = OnOutage { timeout: Duration::from_secs(600), note: Some(note) };
    let store = Store::new(store.place(), Variables::new(s3.variables()), on_outage).unwrap();
    // More than the library's own retries: before the download, and in the middle of it.
    let outage = [Fault::Throttle; 8];
    let mut faults =
        [&outage[..], &[Fault::CutAnswer(40_000)], &outage, &outage].concat().into_iter();
    s3.inject(move |_| faults.next());
    assert!(store.get("file").await.unwrap() == noise(1, 100_000));
    assert!(NOTES.lock().contains("of at most 600 s: the server answers 503"));
    s3.inject(|_| Some(Fault::Status(400)));
    assert_eq!(store.get("file").await.unwrap_err().kind, Kind::Failed, "that will not pass");
}

#[tokio::test]
async fn a_listing_has_all_its_pages_or_fails() {
    let Some((s3, store)) = start() else { return };
    let names: Vec<_> = (0..1010).map(|number| format!("{number:04}")).collect();
    let puts = stream::iter(&names).map(|name| store.put(name, Bytes::new()));
    puts.buffer_unordered(8).for_each(async |result| result.unwrap()).await;
    once(&s3, Fault::Throttle);
    assert!(store.list("").await.unwrap().files.iter().map(|file| &file.name).eq(&names));
    s3.inject(|request| request.contains("continuation-token").then_some(Fault::Status(403)));
    assert_eq!(store.list("").await.unwrap_err().kind, Kind::Denied);
}

#[tokio::test]
async fn the_first_file_is_found_without_listing_those_behind_it() {
    let Some((s3, store)) = start() else { return };
    for name in [".hidden", "1", "2", "3"] {
        store.put(&format!("heads/{name}"), Bytes::new()).await.unwrap();
    }
    assert_eq!(store.first("heads").await.unwrap().unwrap(), "1");

    let mut listings = s3.proxy.requests();
    listings.retain(|it| it.contains("list-type"));
    assert_eq!(listings.len(), 2, "{listings:?}");
    for listing in listings {
        assert!(listing.split(['?', '&', ' ']).any(|it| it == "max-keys=1"), "{listing}");
    }
    assert_eq!(store.first("none").await.unwrap(), None);
}

#[tokio::test]
async fn uploads_outlast_errors_throttling_cuts_and_lost_answers() {
    // In turn: on a busy machine, a request behind eight uploads can exceed the store's timeout.
    for fault in [Fault::Status(500), Fault::Throttle, Fault::CutRequest, Fault::LoseAnswer] {
        for size in [1000, LARGE] {
            let Some((s3, store)) = start() else { return };
            once(&s3, fault);
            assert_eq!(store.put("file", noise(1, size)).await, Ok(()), "{fault:?}, {size}");
            assert!(s3.get("top/file").unwrap() == noise(1, size), "{fault:?}, {size}");
        }
    }
}

#[tokio::test]
async fn parts_do_not_replace_a_file_that_appears_at_the_last_moment() {
    let Some((s3, store)) = start() else { return };
    store.put("file", "first".into()).await.unwrap();
    let mut not_yet = Some(Fault::Status(404));
    s3.inject(move |request| not_yet.take_if(|_| request.starts_with("HEAD")));
    assert_eq!(store.put("file", noise(1, LARGE)).await.unwrap_err().kind, Kind::Exists);
    assert_eq!(store.get("file").await.unwrap(), "first");
    assert_eq!(s3.unfinished_uploads(), 0);
}

#[tokio::test]
async fn an_upload_that_is_dropped_or_fails_leaves_nothing() {
    let Some((s3, store)) = start() else { return };
    let mut writer = store.create("file").await.unwrap();
    writer.write(noise(1, LARGE)).await.unwrap();
    assert_eq!(s3.unfinished_uploads(), 1);
    drop(writer);
    wait_until(|| s3.unfinished_uploads() == 0);

    s3.inject(|request| request.contains("partNumber=2").then_some(Fault::Status(403)));
    assert_eq!(store.put("file", noise(1, LARGE)).await.unwrap_err().kind, Kind::Denied);
    assert_eq!((s3.unfinished_uploads(), s3.get("top/file")), (0, None));
}

#[tokio::test]
async fn a_download_continues_unless_the_file_was_replaced() {
    let Some((s3, store)) = start() else { return };
    store.put("file", noise(1, 100_000)).await.unwrap();
    s3.inject(|_| Some(Fault::CutAnswer(40_000)));
    assert!(store.get("file").await.unwrap() == noise(1, 100_000));
    let reader = store.read("file").await.unwrap();
    store.delete("file").await.unwrap();
    store.put("file", noise(2, 100_000)).await.unwrap();
    let error = reader.whole().await.unwrap_err();
    assert!(error.to_string().contains("was replaced"), "{error}");
}

#[tokio::test]
async fn refusals_name_their_cause() {
    let Some((s3, store)) = start() else { return };
    let absent = Store::open_with(&"s3://absent".parse().unwrap(), s3.variables()).unwrap();
    let error = absent.list("").await.unwrap_err();
    assert!(error.kind == Kind::Unusable && error.to_string().contains("NoSuchBucket"), "{error}");

    let wrong = s3.variables().into_iter().chain([("AWS_SECRET_ACCESS_KEY", "wrong".into())]);
    let error = Store::open_with(store.place(), wrong).unwrap().prepare().await.unwrap_err();
    assert!(error.kind == Kind::Denied && error.to_string().contains("Signature"), "{error}");

    for status in [200, 501] {
        s3.inject(move |_| Some(Fault::Status(status)));
        let error = store.prepare().await.unwrap_err();
        assert!(error.to_string().contains("conditional writes"), "{error}");
    }
}

/// Google's server cannot be run here, so this checks only the requests.
#[tokio::test]
async fn for_google_parts_are_joined_aside_and_copied_on_a_condition() {
    let server = Proxy::start(None);
    let answer = Fault::Answer(200, "<R><UploadId>1</UploadId><ETag>1</ETag></R>");
    server.inject(move |request| (!request.starts_with("HEAD")).then_some(answer));
    let key = r#"{"disable_oauth":true,"client_email":"","private_key":"","private_key_id":""}"#;
    let variables =
        [("GOOGLE_BASE_URL", server.endpoint()), ("GOOGLE_SERVICE_ACCOUNT_KEY", key.into())];
    let store = Store::open_with(&"gs://bucket".parse().unwrap(), variables).unwrap();
    store.put("file", noise(1, LARGE)).await.unwrap();
    let requests = server.requests();
    let [.., join, copy, delete] = &requests[..] else { panic!("{requests:?}") };
    assert!(join.starts_with("POST") && join.contains("partial"), "{join}");
    assert!(copy.starts_with("PUT /bucket/file ") && copy.contains("-match: 0"), "{copy}");
    assert!(delete.starts_with("DELETE") && delete.contains("partial"), "{delete}");
}

mod long {
    use super::*;

    #[tokio::test]
    #[ignore = "waits for timeouts"]
    async fn a_silent_or_failing_server_is_given_up() {
        let Some((s3, store)) = start() else { return };
        for (fault, cause) in [(Fault::Hang, "no answer within"), (Fault::Throttle, "SlowDown")] {
            s3.inject(move |_| Some(fault));
            let error = store.put("file", "text".into()).await.unwrap_err();
            assert!(error.kind == Kind::Failed && error.to_string().contains(cause), "{error}");
        }
    }

    #[tokio::test]
    #[ignore = "waits for timeouts"]
    async fn a_download_outlasts_silence_and_many_cuts() {
        let Some((s3, store)) = start() else { return };
        store.put("file", noise(1, 100_000)).await.unwrap();
        let mut first = Some(Fault::StallAnswer(10_000));
        s3.inject(move |_| first.take().or(Some(Fault::CutAnswer(10_000))));
        assert!(store.get("file").await.unwrap() == noise(1, 100_000));
    }
}
