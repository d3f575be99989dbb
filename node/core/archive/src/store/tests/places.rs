use crate::store::Place;

#[test]
fn paths_and_urls_are_told_apart() {
    for (text, shown, is_path) in [
        ("s3://bucket", "s3://bucket", false),
        (" S3://bucket/a b/c%20/\n", "s3://bucket/a b/c%20", false),
        ("gs://my_bucket/a", "gs://my_bucket/a", false),
        ("az://container/", "az://container", false),
        ("file:///var/a%20b", "/var/a b", true),
        ("./s3://bucket", "./s3://bucket", true),
        ("at-12:00/archive", "at-12:00/archive", true),
    ] {
        let place = Place::parse(text).unwrap();
        assert_eq!((place.to_string().as_str(), place.path().is_some()), (shown, is_path));
        assert_eq!(place.join("file").split(), Some((place, "file".into())));
    }
    assert_eq!(Place::parse("s3://bucket/").unwrap().split(), None);
}

#[test]
fn unsupported_urls_are_refused_without_their_secrets() {
    for (text, cause) in [
        ("", "is empty"),
        ("sftp://me:hunter2@host/a", "sftp:// is unknown"),
        ("https://host/bucket?sig=hunter2", "AWS_ENDPOINT_URL"),
        ("s3://id:hunter2/x@bucket/a", "environment variables"),
        ("az://container/a?sig=hunter2", "environment variables"),
        ("AGE-SECRET-KEY-1hunter2", "a private key"),
        ("s3://", "s3://BUCKET/PATH"),
        ("s3:/bucket", "lacks a slash"),
        ("s3://bucket/a/../b", "`..`"),
        ("s3://bucket//a", "`//`"),
        ("file://relative/a", "file:///ABSOLUTE/PATH"),
    ] {
        let error = Place::parse(text).unwrap_err().to_string();
        assert!(error.contains(cause) && !error.contains("hunter2"), "{text}: {error}");
    }
}
