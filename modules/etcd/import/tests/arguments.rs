//! Mistakes that are found before a connection. modules/etcd/tests/test_import.py has the imports.

use std::process::Command;

#[test]
fn a_wrong_argument_is_named() {
    for (from, words) in [
        ("127.0.0.1", "is not one HOST:PORT"),
        ("127.0.0.1:0,127.0.0.1:0", "is not one HOST:PORT"),
        ("ftp://127.0.0.1:0", "is not one HOST:PORT"),
        ("http://127.0.0.1:0 --from-ca none.crt", "certificates need TLS"),
        ("127.0.0.1:0 --from-ca none.crt", "none.crt"),
        ("127.0.0.1:0 --from-cert none.crt", "--from-key"),
        ("127.0.0.1:0 --from-user root:secret", "--from-user takes only a name"),
        ("127.0.0.1:0 --to-user root", "--to-password-file, or set BALSA_ETCD_TO_PASSWORD"),
        ("127.0.0.1:0 --from-user root --from-password-file none.txt", "none.txt"),
        ("127.0.0.1:0 --from-user root --from-password-file /dev/null", "is empty"),
        ("127.0.0.1:0 --from-password-file none.txt", "--from-user"),
        ("127.0.0.1:0 --export --no-history", "cannot be used with"),
    ] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_balsa-etcd-import"));
        command.args(["--to", "127.0.0.1:0", "--from"]).args(from.split(' '));
        let output = command.output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && error.contains(words), "{from}: {error}");
    }
}
