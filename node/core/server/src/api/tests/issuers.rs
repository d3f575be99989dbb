//! JSON Web Tokens: valid ones, and the reasons for refusing others.

use std::fs;
use std::process::Command;
use std::sync::LazyLock;

use balsa_engine::clock::wall_clock_ms;
use balsa_engine::policy::Policy;
use balsa_protocol::ids::unhex;
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use ring::rand::SystemRandom;
use ring::signature::{
    ECDSA_P256_SHA256_FIXED_SIGNING, ECDSA_P384_SHA384_FIXED_SIGNING, EcdsaKeyPair, Ed25519KeyPair,
    KeyPair,
};
use serde_json::{Value, json};

use crate::api::auth::issuers::{Invalid, Issuers, SavedKeys};
use crate::config::Issuer;

const URL: &str = "https://issuer.test";

/// A token of `ci` until the year 2100, and the modulus of its key. `ring` cannot make RSA keys.
pub(super) const RS256_TOKEN: &str = "\
    eyJhbGciOiJSUzI1NiIsImtpZCI6InJzYSJ9.eyJpc3MiOiJodHRwczovL2lzc3Vlci50ZXN0IiwiYXVkIjpbImJhbHNhI\
    l0sInN1YiI6ImNpIiwiZXhwIjo0MTAyNDQ0ODAwfQ.jd4LevtzD1lBkvE7VkTDW_PMFLyzy1xPcMBm7ImF00ueMagFQ3NK\
    a_TK-V2mtsYct2Efx_49hfQxTCXeGsYwB1-RYrQoBCdAcR6OzLXiMasMP3_mIgYNclEpnF7BY8sB84kYL_Yjmnu6S-0_tW\
    FFF7xdbVWYZxGnCmQ03I23kXhafM0sy8ayWOyxnllhT0DEDzraHo9LiRJq6SLPu_6IpFpTMyWa0blmGqbTJSVYqrnVVtW3\
    VFoHEqWNLtLI7FtnBc46FS87Pu3owBppvAr4gJmJNhHx1uRfErUPMrPf97kLjnK1oUIWTFrXnedMNviih0ynrtG042THRa\
    fqCy1_HA";
const MODULUS: &str = "\
    siLZWGAlVjXfFY6ojpzjvQRPJyvTCB7Zgps_UFhjr_JboIx1GPkEVQTNh1XJMzub37S5AOgSeChoGjFwoRr5t9X4tHvfa6\
    Eo8frj0ViHoyhlaleFyBsee_nitSeBkTlU2Xu9GSMXYiL3QnFzEnDyUwFdbcxJGdrYoL1VqgA19dbV6VBRF8dXV0EiuwLe\
    eY0vUHHwoY8aYlucYdXjjazQ-4LV95dSMUlPjsk5Le6SgiLqr7nHHQ1YP-Jpp3PpovJDH1aYxxJ_LiI35QbmVh5303EgqN\
    LmSKtwvLlWMXXQpsCfP7L9xIfoguwuV08o62xrKacPl0GGzeewbs7ocwljVw";

static ED25519: LazyLock<Ed25519KeyPair> =
    LazyLock::new(|| Ed25519KeyPair::from_seed_unchecked(&[7; 32]).unwrap());
static P256: LazyLock<EcdsaKeyPair> = LazyLock::new(|| {
    let (algorithm, random) = (&ECDSA_P256_SHA256_FIXED_SIGNING, SystemRandom::new());
    let key = EcdsaKeyPair::generate_pkcs8(algorithm, &random).unwrap();
    EcdsaKeyPair::from_pkcs8(algorithm, key.as_ref(), &random).unwrap()
});

fn encode(bytes: impl AsRef<[u8]>) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}

/// A key of each kind, and some that cannot be used.
pub(crate) fn key_set() -> Value {
    let point: &[u8] = P256.public_key().as_ref();
    let (x, y) = (encode(&point[1..33]), encode(&point[33..]));
    json!({"keys": [
        {"kty": "oct", "kid": "ed", "k": "c2VjcmV0"},
        {"kty": "RSA", "kid": 7, "n": null},
        {"kty": "RSA", "kid": "rsa", "use": "sig", "alg": "RS256", "n": MODULUS, "e": "AQAB"},
        {"kty": "EC", "kid": "ec", "crv": "P-256", "x": x, "y": y},
        {"kty": "OKP", "kid": "ed", "crv": "Ed25519", "x": encode(ED25519.public_key())},
    ]})
}

/// An issuer with those keys.
pub(super) fn issuers() -> Issuers {
    let issuers = Issuers::default();
    assert_eq!(set(&issuers, &[("balsa", &key_set().to_string())]), "");
    issuers
}

/// Sets an `[[issuer]]` for each audience and the text of its keys. Returns the problems.
fn set(issuers: &Issuers, all: &[(&str, &str)]) -> String {
    let dir = tempfile::tempdir().unwrap();
    let issuer = |(audience, text): &(&str, &str)| {
        let jwks = dir.path().join(format!("{audience}.json"));
        fs::write(&jwks, text).unwrap();
        let (url, audience) = (URL.into(), vec![(*audience).into()]);
        Issuer { url, audience, jwks: Some(jwks), ..Issuer::default() }
    };
    let problems = issuers.set(&all.iter().map(issuer).collect::<Vec<_>>(), &SavedKeys::new());
    problems.concat().replace(&format!("{}/", dir.path().display()), "")
}

/// The subject of a valid token.
fn subject(issuers: &Issuers, token: &str) -> Result<String, Invalid> {
    issuers.verify(token).map(|token| token.subject.clone())
}

/// The claims of a valid token.
pub(crate) fn claims_in_log(issuers: &Issuers, token: &str, policy: &Policy) -> Option<String> {
    issuers.claims(&*issuers.verify(token).ok()?, policy).ok()
}

pub(super) fn now_s() -> u64 {
    wall_clock_ms() / 1000
}

pub(crate) fn claims() -> Value {
    json!({"iss": URL, "sub": "ann", "aud": ["other", "balsa"], "exp": now_s() + 100})
}

pub(crate) fn jwt(header: &Value, claims: &Value) -> String {
    let signed = format!("{}.{}", encode(header.to_string()), encode(claims.to_string()));
    let signature = match header["alg"].as_str() {
        Some("ES256") => P256.sign(&SystemRandom::new(), signed.as_bytes()).unwrap(),
        _ => ED25519.sign(signed.as_bytes()),
    };
    format!("{signed}.{}", encode(signature))
}

#[test]
fn tokens_with_each_algorithm_are_valid() {
    let issuers = issuers();
    assert_eq!(subject(&issuers, RS256_TOKEN).as_deref(), Ok("ci"));
    for header in [
        json!({"alg": "EdDSA", "kid": "ed", "typ": "JWT"}),
        json!({"alg": "ES256", "kid": "ec"}),
        json!({"alg": "ES256"}),
    ] {
        let token = jwt(&header, &claims());
        assert_eq!(subject(&issuers, &token).as_deref(), Ok("ann"), "{header}");
        assert_eq!(subject(&issuers, &token).as_deref(), Ok("ann"), "it is remembered");
    }
}

#[test]
fn the_claims_of_a_token_must_fit() {
    let issuers = issuers();
    let verify = |name: &str, value: Value| {
        let mut claims = claims();
        claims[name] = value;
        subject(&issuers, &jwt(&json!({"alg": "EdDSA"}), &claims))
    };
    assert_eq!(verify("exp", json!(now_s() - 100)), Err(Invalid::Expired));
    assert_eq!(verify("nbf", json!(now_s() + 100)), Err(Invalid::Early));
    let foreign = verify("aud", json!("other")).unwrap_err().to_string();
    assert_eq!(foreign, "its audience is not \"balsa\", but \"other\"");
    assert_eq!(verify("iss", json!("else")), Err(Invalid::Issuer("else".into())));
    for name in ["exp", "sub"] {
        let refused = verify(name, Value::Null);
        assert!(matches!(refused, Err(Invalid::Malformed("claims", _))), "{refused:?}");
    }
    // Clocks differ.
    assert_eq!(verify("exp", json!(now_s() as f64 - 30.5)).as_deref(), Ok("ann"));
    assert_eq!(verify("nbf", json!(now_s() + 30)).as_deref(), Ok("ann"));
}

#[test]
fn a_token_cannot_choose_another_algorithm_or_key() {
    let issuers = issuers();
    for (alg, kid) in [("HS256", "ed"), ("ES256", "ed"), ("RS256", "ec"), ("EdDSA", "new")] {
        let token = jwt(&json!({"alg": alg, "kid": kid}), &claims());
        assert_eq!(subject(&issuers, &token), Err(Invalid::Key(alg.into())), "{kid}");
    }
    let unsigned = subject(&issuers, &jwt(&json!({"alg": "none"}), &claims()));
    assert!(matches!(unsigned, Err(Invalid::Malformed("header", _))), "{unsigned:?}");
    let critical = jwt(&json!({"alg": "EdDSA", "crit": ["b64"], "b64": false}), &claims());
    assert_eq!(subject(&issuers, &critical), Err(Invalid::Critical));
}

#[test]
fn a_token_must_have_the_signature_of_its_issuer() {
    let issuers = issuers();
    let header = json!({"alg": "EdDSA"});
    let mut others = claims();
    others["sub"] = json!("bob");
    let (token, other) = (jwt(&header, &claims()), jwt(&header, &others));
    let signed = token.rsplit_once('.').unwrap().0;
    let signature = other.rsplit_once('.').unwrap().1;
    for forged in [format!("{signed}.{signature}"), format!("{signed}."), format!("{signed}.?")] {
        assert_eq!(subject(&issuers, &forged), Err(Invalid::Signature), "{forged}");
    }
    for text in ["", "secret", "a.b", "a.b.c", &format!("{token}.{signature}")] {
        assert_eq!(subject(&issuers, text), Err(Invalid::Unknown), "{text}");
    }
}

#[test]
fn a_remembered_token_is_refused_once_its_issuer_key_or_audience_is_removed() {
    let (keys, mut others) = (key_set().to_string(), key_set());
    others["keys"].as_array_mut().unwrap().remove(2);
    for (left, why) in [
        (&[][..], Invalid::Issuer(URL.into())),
        (&[("balsa", "")], Invalid::NoKeys),
        (&[("balsa", &*others.to_string())], Invalid::Key("RS256".into())),
        (
            &[("shop", &*keys)],
            Invalid::Audience { wanted: "\"shop\"".into(), found: "[\"balsa\"]".into() },
        ),
    ] {
        let issuers = issuers();
        let verified = issuers.verify(RS256_TOKEN).unwrap();
        set(&issuers, left);
        assert_eq!(subject(&issuers, RS256_TOKEN), Err(why));
        assert!(issuers.accepts(&verified).is_err(), "its streams end");
        set(&issuers, &[("shop", "{}"), ("other", &keys), ("balsa", &keys)]);
        assert_eq!(issuers.accepts(&verified), Ok(()), "each [[issuer]] works by itself");
    }
}

#[test]
fn a_file_without_keys_is_an_error_that_names_it() {
    for (text, error) in [
        ("{}", "balsa.json is not a JSON Web Key Set: missing field `keys` at line 1 column 2"),
        (r#"{"keys": []}"#, "balsa.json has no key for RS256"),
        (r#"{"keys": [{"kty": "RSA", "n": "AQAB", "e": "AQAB"}]}"#, "balsa.json has no key for"),
    ] {
        let problem = set(&Issuers::default(), &[("balsa", text)]);
        assert!(
            problem.starts_with(&format!("the tokens of {URL} are refused: {error}")),
            "{problem}"
        );
    }
}

#[test]
fn a_modulus_can_have_a_leading_zero_padding_or_the_other_alphabet() {
    let modulus = URL_SAFE_NO_PAD.decode(MODULUS).unwrap();
    let signed = [&[0], &modulus[..]].concat();
    for n in [encode(&signed), format!("{MODULUS}=="), STANDARD.encode(&signed)] {
        let (issuers, key) = (Issuers::default(), json!({"kty": "RSA", "n": n, "e": "AAEAAQ=="}));
        set(&issuers, &[("balsa", &format!("\u{feff}{}\r\n", json!({"keys": [key]})))]);
        assert_eq!(subject(&issuers, RS256_TOKEN).as_deref(), Ok("ci"), "{n}");
    }
}

#[test]
fn the_usual_algorithms_work_unless_the_key_names_another_one() {
    if balsa_skip::lacks("openssl version") {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let openssl = |arguments: &str| {
        let mut openssl = Command::new("openssl");
        let ran = openssl.args(arguments.split(' ')).current_dir(dir.path()).output().unwrap();
        assert!(ran.status.success(), "{}", String::from_utf8_lossy(&ran.stderr));
        ran.stdout
    };
    openssl("genrsa -out key 2048");
    let modulus = String::from_utf8(openssl("rsa -in key -noout -modulus")).unwrap();
    let n = encode(unhex(&modulus.trim()["Modulus=".len()..].to_lowercase()).unwrap());
    let (algorithm, random) = (&ECDSA_P384_SHA384_FIXED_SIGNING, SystemRandom::new());
    let p384 = EcdsaKeyPair::generate_pkcs8(algorithm, &random).unwrap();
    let p384 = EcdsaKeyPair::from_pkcs8(algorithm, p384.as_ref(), &random).unwrap();
    let (x, y) = p384.public_key().as_ref()[1..].split_at(48);
    let keys = json!({"keys": [
        {"kty": "RSA", "kid": "any", "n": n, "e": "AQAB"},
        {"kty": "RSA", "kid": "named", "alg": "PS384", "n": n, "e": "AQAB"},
        {"kty": "RSA", "kid": "named", "use": "enc", "n": n, "e": "AQAB"},
        {"kty": "EC", "kid": "any", "crv": "P-384", "x": encode(x), "y": encode(y)},
    ]});
    let issuers = Issuers::default();
    set(&issuers, &[("balsa", &keys.to_string())]);
    for alg in ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES384"] {
        for kid in ["any", "named"] {
            let header = json!({"alg": alg, "kid": kid, "typ": "at+jwt", "nonce": "n", "ver": 2});
            let signed = format!("{}.{}", encode(header.to_string()), encode(claims().to_string()));
            fs::write(dir.path().join("signed"), &signed).unwrap();
            let pss = " -sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:digest";
            let signature = match alg.split_at(2) {
                ("RS", bits) => openssl(&format!("dgst -sha{bits} -sign key signed")),
                ("PS", bits) => openssl(&format!("dgst -sha{bits} -sign key{pss} signed")),
                _ => p384.sign(&random, signed.as_bytes()).unwrap().as_ref().to_vec(),
            };
            let verified = subject(&issuers, &format!("{signed}.{}", encode(signature)));
            assert_eq!(verified.is_ok(), kid == "any" || alg == "PS384", "{alg} {verified:?}");
        }
    }
}
