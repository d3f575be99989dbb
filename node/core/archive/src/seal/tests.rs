use std::fs;
use std::io::{self, ErrorKind, Read};
use std::process::Command;

use age::secrecy::ExposeSecret;

use super::{Error, Keys, Recipient, Seal, open};

fn pair() -> (Keys, Recipient) {
    let (file, recipient) = Keys::generate();
    (Keys::parse(file.as_bytes()).unwrap(), recipient)
}

/// It compresses to several of age's chunks.
fn content() -> Vec<u8> {
    let mut bytes = vec![0; 600_000];
    blake3::Hasher::new().finalize_xof().fill(&mut bytes[..200_000]);
    bytes
}

fn read(file: impl Read + Send, keys: &Keys) -> Result<Vec<u8>, Error> {
    let mut plain = Vec::new();
    let read = open(file, keys)?.read_to_end(&mut plain);
    read.map(|_| plain).map_err(|error| error.downcast().unwrap_or_else(Error::Io))
}

#[test]
fn the_tools_and_balsa_open_each_others_files() {
    if balsa_skip::lacks("age --version") || balsa_skip::lacks("zstd --version") {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let sh = |script| {
        let ran = Command::new("sh").args(["-c", script]).current_dir(&dir).output().unwrap();
        assert!(ran.status.success(), "{script}: {}", String::from_utf8_lossy(&ran.stderr));
        ran.stdout
    };
    let public = String::from_utf8(sh("age-keygen -o key && age-keygen -y key")).unwrap();
    let mut sealer = Seal::to(vec![pair().1, public.parse().unwrap()]).begin().unwrap();
    let mut file: Vec<_> = content().chunks(9999).flat_map(|it| sealer.push(it).unwrap()).collect();
    assert!(file.len() > 100_000, "it streams");
    file.extend(sealer.finish().unwrap());
    assert!(file.len() < 210_000, "it compresses first");
    fs::write(dir.path().join("file"), file).unwrap();
    assert!(sh("age -d -i key file | zstd -d >plain && cat plain") == content());

    let keys = Keys::read(&dir.path().join("key")).unwrap();
    for script in [
        "zstd <plain | age -e -i key",
        "age -e -i key plain",
        "zstd <plain",
        "cat plain",
        "cat plain | zstd --long=31",
    ] {
        assert!(read(&sh(script)[..], &keys).unwrap() == content(), "{script}");
    }
}

#[test]
fn skippable_frames_are_skipped_and_a_dictionary_is_named() {
    let skippable = b"\x50\x2a\x4d\x18\x01\0\0\0x";
    let frame = Seal::Compressed.whole(b"text").unwrap();
    let file = [skippable, &frame[..], skippable, &frame[..], skippable].concat();
    assert_eq!(read(&file[..], &Keys::default()).unwrap(), b"texttext");
    let with_dictionary = b"\x28\xb5\x2f\xfd\x01\0\x07\x09\0\0x";
    assert!(matches!(read(&with_dictionary[..], &Keys::default()), Err(Error::Dictionary)));
}

#[test]
fn a_missing_key_and_a_wrong_one_are_told_apart() {
    let file = Seal::to(vec![pair().1]).whole(b"text").unwrap();
    assert!(matches!(read(&file[..], &Keys::default()), Err(Error::NoKey)));
    assert!(matches!(read(&file[..], &pair().0), Err(Error::WrongKey)));
}

#[test]
fn damage_and_a_failure_to_read_are_told_apart() {
    struct Broken;
    impl Read for Broken {
        fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
            Err(ErrorKind::TimedOut.into())
        }
    }

    let (keys, recipient) = pair();
    for seal in [Seal::Compressed, Seal::to(vec![recipient])] {
        let file = seal.whole(&content()).unwrap();
        let is_damaged = |file: &[u8]| matches!(read(file, &keys), Err(Error::Damaged(_)));
        for at in [22, 100, 1000, 70_000, file.len() - 1] {
            let mut changed = file.to_vec();
            changed[at] ^= 0x80;
            assert!(is_damaged(&changed), "{seal:?}, changed at {at}");
            assert!(is_damaged(&file[..at]), "{seal:?}, cut at {at}");
            let error = read(file[..at].chain(Broken), &keys).unwrap_err();
            assert!(matches!(&error, Error::Io(it) if it.kind() == ErrorKind::TimedOut), "{error}");
        }
        assert!(is_damaged(&[&file[..], b"more"].concat()));
    }
}

#[test]
fn key_files_are_read_as_people_save_them() {
    let (text, recipient) = Keys::generate();
    let file = Seal::to(vec![recipient]).whole(b"text").unwrap();
    let key = text.lines().last().unwrap();
    let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    let utf16 = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let texts = [
        windows,
        key.to_lowercase(),
        text.replace('\n', " "),
        text.replace('\n', "\\n"),
        format!("  KEY=\"{key}\"\u{a0}\n\n"),
        format!("{}{text}", Keys::generate().0),
    ];
    for saved in texts.map(String::into_bytes).into_iter().chain([utf16]) {
        assert_eq!(read(&file[..], &Keys::parse(&saved).unwrap()).unwrap(), b"text");
    }
}

#[test]
fn mistakes_with_keys_are_named_without_the_key() {
    let (text, recipient) = Keys::generate();
    let (key, public) = (text.lines().last().unwrap(), recipient.to_string());
    for (error, cause) in [
        (Keys::parse(b"").unwrap_err(), "no private key"),
        (Keys::parse(public.as_bytes()).unwrap_err(), "only a public key"),
        (Keys::parse(&text.as_bytes()[..text.len() - 3]).unwrap_err(), "line 2 is mistyped"),
        (Keys::read(key.as_ref()).unwrap_err(), "not the key itself"),
        (Keys::read("/nonexistent".as_ref()).unwrap_err(), "/nonexistent"),
        (key.parse::<Recipient>().unwrap_err(), "is a private key"),
        (public[..40].parse::<Recipient>().unwrap_err(), "mistyped"),
    ] {
        let error = error.to_string();
        assert!(error.contains(cause) && !error.contains(&key[20..40]), "{error}");
    }
}

#[test]
fn post_quantum_keys_work_but_do_not_mix() {
    let key = age::pq::Identity::generate();
    let recipient: Recipient = key.to_public().to_string().parse().unwrap();
    let keys = Keys::parse(key.to_string().expose_secret().as_bytes()).unwrap();
    let file = Seal::to(vec![recipient.clone()]).whole(b"text").unwrap();
    assert_eq!(read(&file[..], &keys).unwrap(), b"text");
    assert!(Seal::to(vec![recipient, pair().1]).begin().unwrap_err().to_string().contains("mixed"));
}
