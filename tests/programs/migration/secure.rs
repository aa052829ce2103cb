//! A migration from an etcd with certificates, users and roles.

use super::{finish, import};
use crate::support::certificates::Authority;
use crate::support::http::Request;
use crate::support::member::{Member, QUORATE};
use crate::support::process::{ETCD_FLAGS, free_port};
use serde_json::json;
use std::path::Path;

const ROOT: &str = "Basic cm9vdDpwYXNzd29yZC1vZi1yb290"; // root:password-of-root

/// A cluster with a single member, which requires certificates of its clients. Only this test uses
/// the plain port.
struct Server {
    member: Member,
    /// `127.0.0.1:port`
    secure: String,
}

impl Server {
    fn start(program: &str, dir: &Path, name: &str, extra: &[&str]) -> Self {
        let (mut member, secure) = (Member::new(program, dir, name), format!("127.0.0.1:{}", free_port()));
        member.client_url = format!("{},https://{secure}", member.client_url);
        let cert = format!("--cert-file={}/{name}.crt", dir.display());
        let key = format!("--key-file={}/{name}.key", dir.display());
        let ca = format!("--trusted-ca-file={}/ca.crt", dir.display());
        member.start_alone(&[&[&cert, &key, &ca, "--client-cert-auth=true"], extra].concat());
        Self { member, secure }
    }

    /// Sends a request as root.
    fn send(&self, request: Request) -> String {
        let response = self.member.connect().request(&request.header("Authorization", ROOT)).unwrap();
        assert!(response.status < 300, "{}", response.text());
        response.text()
    }

    fn put(&self, path: &str, body: &serde_json::Value) {
        self.send(Request::new("PUT", path).json(body));
    }

    /// Creates the users, and enables authentication. Guests have no rights.
    fn enable_users(&self) {
        self.put("/v2/auth/users/root", &json!({"user": "root", "password": "password-of-root"}));
        let rights = json!({"kv": {"read": ["/*"], "write": []}});
        self.put("/v2/auth/roles/reader", &json!({"role": "reader", "permissions": rights}));
        let reader = json!({"user": "reader", "password": "p@ss-of-reader", "roles": ["reader"]});
        self.put("/v2/auth/users/reader", &reader);
        self.put("/v2/auth/enable", &json!({}));
    }
}

#[test]
#[ignore = "needs etcd 3.4"]
fn an_etcd_with_certificates_and_users_is_replaced() {
    let temp = tempfile::tempdir().unwrap();
    let dir = temp.path();
    let authority = Authority::new(dir, "ca");
    authority.issue("etcd", 1, &["127.0.0.1"]);
    authority.issue("new", 2, &["127.0.0.1"]);
    let mut etcd = Server::start("etcd", dir, "etcd", &ETCD_FLAGS);
    let new = Server::start(QUORATE, dir, "new", &[]);
    etcd.send(Request::put("/v2/keys/private/a", "value=1"));
    etcd.enable_users();
    let guest = json!({"kv": {"read": ["/*"], "write": ["/*"]}});
    etcd.put("/v2/auth/roles/guest", &json!({"role": "guest", "revoke": guest}));

    let to = format!("http://{}", new.member.address);
    let copy = |user: &str| {
        let from = format!("https://{user}{}", etcd.secure);
        finish(import(&["--from", &from, "--to", &to, "--username", "root:password-of-root"]))
    };
    let refused = copy("reader:p%40ss-of-reader@").unwrap_err();
    assert!(refused.contains("First create its users in the new cluster"), "{refused}");
    new.enable_users();
    let refused = copy("").unwrap_err();
    assert!(refused.contains("Name a user with this right"), "{refused}");
    copy("reader:p%40ss-of-reader@").unwrap();
    copy("reader:p%40ss-of-reader@").unwrap(); // continues

    // Each client has its own rights, not those of the members.
    let read = Request::get("/v2/keys/private/a");
    let as_guest = new.member.connect().request(&read).unwrap();
    assert_eq!(as_guest.status, 401, "{}", as_guest.text());
    assert!(new.send(read).contains(r#""value":"1""#));
    new.send(Request::put("/v2/keys/private/b", "value=2"));

    let shown = new.send(Request::get("/v2/migration"));
    assert!(shown.contains(&format!("https://{}", etcd.secure)) && !shown.contains("reader"), "{shown}");
    assert!(
        !new.member.process.log_text().contains("p@ss") && !new.member.process.log_text().contains("p%40ss")
    );

    finish(import(&["--to", &to, "--username", "root:password-of-root", "--cut-over", "--observe", "0"]))
        .unwrap();
    etcd.member.process.kill();
    for (key, value) in [("a", "1"), ("b", "2")] {
        let found = new.send(Request::get(&format!("/v2/keys/private/{key}")));
        assert!(found.contains(&format!(r#""value":"{value}""#)), "{found}");
    }
}

#[test]
#[ignore = "needs etcd 3.4 and curl"]
fn clients_with_certificates_keep_exactly_their_rights() {
    let temp = tempfile::tempdir().unwrap();
    let dir = temp.path();
    let authority = Authority::new(dir, "ca");
    for (name, serial) in ["etcd", "new", "app", "stranger"].into_iter().zip(1..) {
        authority.issue(name, serial, &["127.0.0.1"]);
    }
    let etcd = Server::start("etcd", dir, "etcd", &ETCD_FLAGS);
    let new = Server::start(QUORATE, dir, "new", &[]);
    for (key, value) in [("dir/own", "own"), ("dir/other", "SECRET"), ("inbox", "SECRET"), ("file", "SECRET")]
    {
        etcd.send(Request::put(&format!("/v2/keys/{key}"), &format!("value={value}")));
    }
    etcd.enable_users();
    new.enable_users();
    // Only the etcd refuses guests, so it shows if one is forwarded as root.
    let all = json!({"kv": {"read": ["/*"], "write": ["/*"]}});
    etcd.put("/v2/auth/roles/guest", &json!({"role": "guest", "revoke": all}));
    new.put("/v2/auth/roles/guest", &json!({"role": "guest", "grant": all}));
    let rights = json!({"kv": {"read": ["/dir", "/dir/own", "/file/*"], "write": ["/dir/own", "/inbox"]}});
    new.put("/v2/auth/roles/app", &json!({"role": "app", "permissions": rights}));
    new.put("/v2/auth/users/app", &json!({"user": "app", "password": "password-of-app", "roles": ["app"]}));
    let (from, to) =
        (format!("https://root:password-of-root@{}", etcd.secure), format!("http://{}", new.member.address));
    finish(import(&["--from", &from, "--to", &to, "--username", "root:password-of-root"])).unwrap();

    let denied = r#""errorCode":110"#;
    for (client, method, target, expected) in [
        ("app", "GET", "dir/own", r#""value":"own""#),
        ("app", "PUT", "dir/own?value=new&prevValue=own", r#""value":"own""#),
        ("app", "GET", "dir", r#""value":"new""#),
        ("app", "GET", "dir?recursive=true", denied),
        ("app", "GET", "dir/other", denied),
        ("app", "DELETE", "dir/other", denied),
        ("app", "GET", "file/", denied),
        ("app", "PUT", "inbox?value=1&prevValue=guess", r#""errorCode":101"#),
        ("app", "PUT", "inbox?refresh=true&ttl=500&prevExist=true", r#""action":"update""#),
        ("app", "DELETE", "inbox", "prevNode"),
        ("stranger", "GET", "file", denied),
        ("stranger", "PUT", "file?value=1", denied),
    ] {
        let mut curl = std::process::Command::new("curl");
        curl.current_dir(dir).args(["-sS", "--noproxy", "*", "--cacert", "ca.crt", "-X", method]);
        curl.args(["--cert", &format!("{client}.crt"), "--key", &format!("{client}.key")]);
        let output = curl.arg(format!("https://{}/v2/keys/{target}", new.secure)).output().unwrap();
        let body = String::from_utf8_lossy(&output.stdout);
        assert!(
            body.contains(expected) && !body.contains("SECRET"),
            "{client} {method} {target}: {output:?}"
        );
    }
    assert!(etcd.send(Request::get("/v2/keys/dir/own")).contains(r#""value":"new""#));

    // The etcd gives the rights of this user to each request that the member forwards without a password.
    etcd.put("/v2/auth/users/new", &json!({"user": "new", "password": "password-of-new", "roles": ["root"]}));
    new.put("/v2/auth/roles/guest", &json!({"role": "guest", "revoke": all}));
    new.put("/v2/auth/roles/guest", &json!({"role": "guest", "grant": rights}));
    let listing = new.member.connect().request(&Request::get("/v2/keys/dir")).unwrap().text();
    assert!(listing.contains("/dir/own") && !listing.contains("SECRET"), "{listing}");
}
