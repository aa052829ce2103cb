//! Generates chains, and compares each verdict with that of Go.

use super::{Side, verify};
use openssl::asn1::{Asn1Time, Asn1Type};
use openssl::bn::BigNum;
use openssl::conf::{Conf, ConfMethod};
use openssl::ec::{EcGroup, EcKey};
use openssl::hash::MessageDigest;
use openssl::nid::Nid;
use openssl::pkey::{Id, PKey, Private};
use openssl::rsa::Rsa;
use openssl::x509::{X509, X509Extension, X509Name};
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use std::collections::HashMap;
use std::fmt::Write as _;
use std::io::{Seek as _, Write as _};
use std::process::Command;

/// The traits of a certificate: extensions as in OpenSSL's configuration, or the words that [`Factory::build`] knows.
type Shape = Vec<&'static str>;

const CA: &str = "basicConstraints=critical,CA:TRUE";
const HOST: &str = "a.example";

const CONSTRAINTS: &[&str] = &[
    CA,
    "",
    "version=1",
    "basicConstraints=CA:FALSE",
    "basicConstraints=critical,CA:TRUE,pathlen:0",
    "basicConstraints=critical,CA:TRUE,pathlen:1",
];
const KEY_USAGES: &[&str] = &["", "keyUsage=critical,keyCertSign", "keyUsage=digitalSignature"];
const EXTENDED_USAGES: &[&str] = &[
    "",
    "extendedKeyUsage=clientAuth",
    "extendedKeyUsage=critical,serverAuth",
    "extendedKeyUsage=anyExtendedKeyUsage",
    "extendedKeyUsage=msSGC,1.2.3",
];
const IDENTIFIERS: &[&str] = &["", "identifier=right", "identifier=other key", "identifier=other serial"];
const NAME_CONSTRAINTS: &[&str] = &[
    "",
    "nameConstraints=critical,permitted;DNS:example",
    "nameConstraints=permitted;DNS:.a.example,permitted;DNS:A.EXAMPLE",
    "nameConstraints=permitted;DNS:.a.example",
    "nameConstraints=permitted;DNS:ample",
    "nameConstraints=excluded;DNS:b.example",
    "nameConstraints=excluded;DNS:a.example.",
    "nameConstraints=permitted;IP:10.0.0.0/255.0.0.0,excluded;IP:10.1.0.0/255.255.0.0",
    "nameConstraints=permitted;IP:fd00::/ffff::",
    "nameConstraints=permitted;IP:10.0.0.0/255.0.255.0",
    "nameConstraints=permitted;email:example,excluded;email:root@a.example",
    "nameConstraints=excluded;email:.example",
    "nameConstraints=critical,permitted;URI:example,excluded;URI:b.example",
    "nameConstraints=critical,permitted;RID:1.2.3",
    "nameConstraints=permitted;RID:1.2.3",
    "nameConstraints=DER:30:00",
];
const NAMES: &[&str] = &[
    "subjectAltName=DNS:a.example",
    "",
    "subjectAltName=critical,DNS:*.example",
    "subjectAltName=DNS:x.a.example,DNS:b.example",
    "subjectAltName=DNS:a.example,DNS:a.example.",
    "subjectAltName=DNS:a.example,DNS:bücher.example",
    "subjectAltName=DNS:a.example,IP:10.0.0.1",
    "subjectAltName=DNS:a.example,IP:10.1.0.1",
    "subjectAltName=IP:fd00::1",
    "subjectAltName=IP:::ffff:10.0.0.1",
    "subjectAltName=email:alice@a.example",
    "subjectAltName=email:root@A.example",
    "subjectAltName=email:nobody",
    "subjectAltName=URI:spiffe://a.example:1/web",
    "subjectAltName=URI:https://x@c.b.example/",
    "subjectAltName=URI:https://a.example:port/",
    "subjectAltName=URI:https://[fd00::1]/",
    "subjectAltName=URI:urn:uuid:1",
    "subjectAltName=critical,RID:1.2.4",
];
const POLICIES: &[&str] = &[
    "",
    "certificatePolicies=1.2.3",
    "certificatePolicies=critical,1.2.4",
    "certificatePolicies=anyPolicy",
    "certificatePolicies=1.2.3,1.2.4",
];
const POLICY_RULES: &[&str] = &[
    "",
    "policyConstraints=critical,requireExplicitPolicy:0",
    "policyConstraints=requireExplicitPolicy:1",
    "policyConstraints=requireExplicitPolicy:2",
    "policyConstraints=requireExplicitPolicy:0,inhibitPolicyMapping:0",
    "inhibitAnyPolicy=critical,0",
    "inhibitAnyPolicy=1",
    "policyMappings=critical,1.2.3:1.2.4",
];
const ODDITIES: &[&str] = &[
    "",
    "dates=past",
    "dates=future",
    "serial=-1",
    "subject=same as issuer",
    "subject=not printable",
    "issuer=upper case",
    "signer=stranger",
    "1.2.3=DER:05:00",
    "1.2.3=critical,DER:05:00",
    "nsCertType=critical,client",
    "nsCertType=objsign",
    "crlDistributionPoints=critical,URI:http://a.example/",
    "authorityInfoAccess=critical,OCSP;URI:http://a.example/",
    "subjectKeyIdentifier=critical,01",
    "keyUsage=DER:05:00",
    "keyUsage=DER:03:01:00",
    "certificatePolicies=1.2.3,1.2.3",
    "basicConstraints=CA:TRUE",
];
const KEYS: &[&str] = &[
    "",
    "key=P-224",
    "key=P-521",
    "key=secp256k1",
    "key=RSA 768",
    "key=RSA 1024",
    "key=Ed25519",
    "key=Ed448",
];
const HASHES: &[&str] = &["", "hash=SHA1", "hash=SHA224", "hash=SHA384", "hash=SHA3-256"];

fn value<'a>(shape: &[&'a str], name: &str) -> &'a str {
    shape.iter().find_map(|text| text.strip_prefix(name)?.strip_prefix('=')).unwrap_or_default()
}

/// Makes each key once.
#[derive(Default)]
struct Factory {
    keys: HashMap<(usize, String), PKey<Private>>,
}

impl Factory {
    fn key(&mut self, level: usize, shape: &[&str]) -> PKey<Private> {
        let on_curve =
            |curve| PKey::from_ec_key(EcKey::generate(&EcGroup::from_curve_name(curve).unwrap()).unwrap());
        let generate = || match value(shape, "key") {
            "" => on_curve(Nid::X9_62_PRIME256V1),
            "P-224" => on_curve(Nid::SECP224R1),
            "P-521" => on_curve(Nid::SECP521R1),
            "secp256k1" => on_curve(Nid::SECP256K1),
            "Ed25519" => PKey::generate_ed25519(),
            "Ed448" => PKey::generate_ed448(),
            rsa => PKey::from_rsa(Rsa::generate(rsa["RSA ".len()..].parse().unwrap()).unwrap()),
        };
        self.keys
            .entry((level, value(shape, "key").to_owned()))
            .or_insert_with(|| generate().unwrap())
            .clone()
    }

    /// Returns the certificates as DER. The first one is the root, and each issues the next.
    fn build(&mut self, shapes: &[Shape]) -> Vec<Vec<u8>> {
        let mut issuer = "level0".to_owned();
        let mut chain = Vec::new();
        for (level, shape) in shapes.iter().enumerate() {
            let subject = match value(shape, "subject") {
                "same as issuer" => issuer.clone(),
                "not printable" => format!("level_{level}"),
                _ => format!("level{level}"),
            };
            if value(shape, "issuer") == "upper case" {
                issuer = issuer.to_uppercase();
            }
            let mut certificate = X509::builder().unwrap();
            certificate.set_subject_name(&name(&subject)).unwrap();
            certificate
                .set_issuer_name(&name(if level == 0 && !issuer.starts_with('L') {
                    &subject
                } else {
                    &issuer
                }))
                .unwrap();
            issuer = subject;
            certificate.set_pubkey(&self.key(level, shape)).unwrap();
            let serial =
                BigNum::from_dec_str(if value(shape, "serial").is_empty() { "1" } else { "-1" }).unwrap();
            certificate.set_serial_number(&serial.to_asn1_integer().unwrap()).unwrap();
            let (start, end) = match value(shape, "dates") {
                "past" => (0, 1),
                "future" => (1 << 33, 1 << 34),
                _ => (0, 1 << 34),
            };
            certificate.set_not_before(&Asn1Time::from_unix(start).unwrap()).unwrap();
            certificate.set_not_after(&Asn1Time::from_unix(end).unwrap()).unwrap();

            let above = level.saturating_sub(1);
            if value(shape, "version").is_empty() {
                certificate.set_version(2).unwrap();
                for text in extensions(shape, level, above) {
                    let (name, text) = text.split_once('=').unwrap();
                    let conf = Conf::new(ConfMethod::default()).unwrap();
                    let context = certificate.x509v3_context(None, Some(&conf));
                    #[expect(deprecated, reason = "no other function takes all extensions as text")]
                    let extension = X509Extension::new(Some(&conf), Some(&context), name, text).expect(text);
                    certificate.append_extension(extension).unwrap();
                }
            }
            let signer = self.key(if value(shape, "signer").is_empty() { above } else { 9 }, &shapes[above]);
            let hash = match value(shape, "hash") {
                _ if [Id::ED25519, Id::ED448].contains(&signer.id()) => MessageDigest::null(),
                "" => MessageDigest::sha256(),
                other => MessageDigest::from_name(other).unwrap(),
            };
            certificate.sign(&signer, hash).unwrap();
            chain.push(certificate.build().to_der().unwrap());
        }
        chain
    }
}

fn name(common_name: &str) -> X509Name {
    let mut name = X509Name::builder().unwrap();
    name.append_entry_by_nid_with_type(Nid::COMMONNAME, common_name, Asn1Type::PRINTABLESTRING).unwrap();
    name.build()
}

fn extensions(shape: &[&str], level: usize, above: usize) -> Vec<String> {
    const WORDS: [&str; 8] = ["dates", "serial", "subject", "issuer", "signer", "key", "hash", "identifier"];
    let is_extension = |text: &&&str| text.split_once('=').is_some_and(|(name, _)| !WORDS.contains(&name));
    let mut all: Vec<String> = shape.iter().filter(is_extension).map(|text| (*text).to_owned()).collect();
    let identifier = match value(shape, "identifier") {
        "right" => format!("30:03:80:01:0{above}"),
        "other key" => "30:03:80:01:63".to_owned(),
        "other serial" => format!("30:06:80:01:0{above}:82:01:63"),
        _ => return all,
    };
    all.extend([
        format!("subjectKeyIdentifier=0{level}"),
        format!("authorityKeyIdentifier=DER:{identifier}"),
    ]);
    all
}

/// Trusts the first certificate. The caller presents all others, or the first if there is no other.
fn verdict(chain: &[Vec<u8>], side: &Side) -> Result<(), String> {
    let presented: Vec<&[u8]> = presented(chain).map(Vec::as_slice).collect();
    verify(&presented, &chain[..1], side).map(drop).map_err(|problem| problem.to_string())
}

fn presented(chain: &[Vec<u8>]) -> impl Iterator<Item = &Vec<u8>> {
    chain[usize::from(chain.len() > 1)..].iter().rev()
}

/// All shapes with one trait of each kind.
fn shapes(kinds: &[&[&'static str]]) -> Vec<Shape> {
    product(&kinds.iter().map(|kind| kind.to_vec()).collect::<Vec<_>>())
}

fn product<T: Clone>(choices: &[Vec<T>]) -> Vec<Vec<T>> {
    choices.iter().fold(vec![vec![]], |starts, choice| {
        let extended = |start: &Vec<T>| {
            choice.iter().map(|next| [&start[..], std::slice::from_ref(next)].concat()).collect::<Vec<_>>()
        };
        starts.iter().flat_map(extended).collect()
    })
}

/// All combinations of the traits that depend on each other, and then random ones of all traits.
fn cases() -> Vec<Vec<Shape>> {
    let named = || shapes(&[&NAMES[..1]]);
    let issuers = || shapes(&[CONSTRAINTS, KEY_USAGES]);
    let authorities = |kinds: &[&[&'static str]]| shapes(&[&[&[CA][..]], kinds].concat());
    let identified = || shapes(&[&NAMES[..1], IDENTIFIERS]);
    let mut cases = [
        product(&[shapes(&[CONSTRAINTS, KEY_USAGES, EXTENDED_USAGES, &NAMES[..1]])]),
        product(&[issuers(), shapes(&[CONSTRAINTS, KEY_USAGES, &NAMES[..1], IDENTIFIERS])]),
        product(&[issuers(), shapes(&[CONSTRAINTS, KEY_USAGES, IDENTIFIERS]), identified()]),
        product(&[
            authorities(&[EXTENDED_USAGES]),
            authorities(&[EXTENDED_USAGES]),
            shapes(&[EXTENDED_USAGES, &NAMES[..1]]),
        ]),
        product(&[authorities(&[NAME_CONSTRAINTS]), shapes(&[NAMES, &IDENTIFIERS[2..]])]),
        product(&[authorities(&[KEYS]), shapes(&[HASHES, &NAMES[..1]])]),
        product(&[authorities(&[HASHES]), authorities(&[KEYS]), named()]),
        product(&[authorities(&[ODDITIES]), shapes(&[ODDITIES, &NAMES[..1]])]),
    ]
    .concat();

    let rng = &mut ChaCha8Rng::seed_from_u64(1);
    let all =
        [CONSTRAINTS, KEY_USAGES, EXTENDED_USAGES, NAME_CONSTRAINTS, NAMES, POLICIES, POLICY_RULES, ODDITIES];
    for round in 0..4_000 {
        // The first trait of each kind is the usual one.
        let shape = |rng: &mut ChaCha8Rng| {
            let mut choose = |kind: &[&'static str]| {
                let is_about_policies = kind == POLICIES || kind == POLICY_RULES;
                let chance = if round % 2 == 0 { 0.12 } else { f64::from(u8::from(is_about_policies)) };
                if rng.random_bool(chance) { *kind.choose(rng).unwrap() } else { kind[0] }
            };
            let mut shape = all.map(&mut choose).to_vec();
            shape.push(IDENTIFIERS.choose(rng).unwrap());
            shape.extend(rng.random_bool(0.1).then_some("subject=same as issuer"));
            shape
        };
        cases.push((0..rng.random_range(2..=5)).map(|_| shape(rng)).collect());
    }
    cases
}

#[test]
#[ignore = "needs the program `verdicts` in ETCD_V3_DIR"]
fn each_verdict_is_that_of_go() {
    let (mut factory, mut questions, mut ours) = (Factory::default(), String::new(), Vec::new());
    for (number, shapes) in cases().into_iter().enumerate() {
        let chain = factory.build(&shapes);
        let sides = [("-", Side::Client), (HOST, Side::Server(HOST.try_into().unwrap()))];
        let depends_on_side = shapes.iter().any(|shape| !value(shape, "extendedKeyUsage").is_empty());
        for (host, side) in sides.iter().take(if depends_on_side || number % 7 == 0 { 2 } else { 1 }) {
            let encoded: Vec<String> = chain[..1].iter().chain(presented(&chain)).map(hex::encode).collect();
            writeln!(questions, "{host} {}", encoded.join(" ")).unwrap();
            ours.push((format!("{host} {shapes:?}").replace("\"\", ", ""), verdict(&chain, side)));
        }
    }

    let mut input = tempfile::tempfile().unwrap();
    input.write_all(questions.as_bytes()).and_then(|()| input.rewind()).unwrap();
    let program = std::path::Path::new(&std::env::var_os("ETCD_V3_DIR").unwrap()).join("verdicts");
    let answers = String::from_utf8(Command::new(program).stdin(input).output().unwrap().stdout).unwrap();
    assert_eq!(answers.lines().count(), ours.len());
    let differences: Vec<String> = (ours.iter().zip(answers.lines()))
        .filter(|((_, ours), go)| ours.is_ok() != (*go == "ok"))
        .map(|((case, ours), go)| format!("{case}\n    ours: {ours:?}\n    Go: {go}"))
        .collect();
    let accepted = ours.iter().filter(|(_, verdict)| verdict.is_ok()).count();
    println!("{accepted} of {} chains are accepted", ours.len());
    assert!(
        differences.is_empty(),
        "{} differ:\n{}",
        differences.len(),
        differences[..differences.len().min(40)].join("\n")
    );
    assert!((ours.len() / 5..ours.len() * 4 / 5).contains(&accepted), "both verdicts are frequent");
}

#[test]
fn identifiers_neither_break_a_chain_nor_lift_a_constraint() {
    let mut factory = Factory::default();
    for identifier in IDENTIFIERS {
        for (root, client, refusal) in [
            (vec![CA], vec![CA], None),
            (vec!["basicConstraints=CA:TRUE,pathlen:0"], vec![CA], Some("path length")),
            (vec![CA], vec![CA, "keyUsage=digitalSignature"], Some("key usage")),
            (vec![CA], vec!["basicConstraints=CA:FALSE"], Some("no authority")),
        ] {
            let verdict = verdict(&factory.build(&[root, client, vec![identifier]]), &Side::Client);
            assert_eq!(verdict.is_ok(), refusal.is_none(), "{identifier}: {verdict:?}");
            assert!(verdict.err().zip(refusal).is_none_or(|(reason, expected)| reason.contains(expected)));
        }
    }
}

/// Go ignores such a constraint, unless it is critical.
#[test]
fn an_authority_can_be_limited_to_some_subjects() {
    // The permitted subjects begin with `CN=LEVEL1`, as a UTF8String.
    let limited = "nameConstraints=DER:30:19:A0:17:30:15:A4:13:30:11:31:0F:30:0D:06:03:55:04:03:0C:06:4C:45:56:45:4C:31";
    let mut factory = Factory::default();
    assert_eq!(verdict(&factory.build(&[vec![CA, limited], vec![]]), &Side::Client), Ok(()));
    let refused = verdict(&factory.build(&[vec![CA, limited], vec![CA], vec![]]), &Side::Client).unwrap_err();
    assert!(refused.contains("may not issue certificates for one of its names"), "{refused}");
}
