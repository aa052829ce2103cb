//! Commands that run for long, and the crate's clients, use renewed certificates without a restart.

use crate::support::certificates::Authority;
use crate::support::process::{Process, free_port};
use crate::support::wait::{HANG, HANG_FLAG, eventually};
use quorate::Client;
use rustix::process::Signal;
use std::fs;
use std::path::Path;

const QUORATE: &str = env!("CARGO_BIN_EXE_quorate");

const ANNOUNCERS: [&str; 2] = ["v2 announce /up/v2 a:1 --ttl 3", "ctl announce /up/ctl a:1 --ttl 3"];

/// Each of them prints the keys below `/services` whose values are no addresses.
const CONSUMERS: [&str; 4] = [
    "v2 watch --forever --recursive /services",
    "ctl watch --prefix /services",
    "follow /services -- true",
    "dns --listen 127.0.0.1:0",
];

struct Site {
    member: Process,
    /// It needs no certificate.
    plain: Client,
    /// It has the same files as the commands.
    program: Client,
    announcers: [Process; 2],
    consumers: [Process; 4],
}

impl Site {
    async fn start(dir: &Path, secure_url: &str) -> Self {
        let file = |name: &str| dir.join(name).display().to_string();
        let [plain_url, peer_url] = [(); 2].map(|()| format!("http://127.0.0.1:{}", free_port()));
        let flags = [
            format!("--data-dir={}", file("data")),
            format!("--listen-client-urls={secure_url},{plain_url}"),
            format!("--advertise-client-urls={secure_url}"),
            format!("--listen-peer-urls={peer_url}"),
            format!("--initial-advertise-peer-urls={peer_url}"),
            format!("--cert-file={}", file("member.crt")),
            format!("--key-file={}", file("member.key")),
            format!("--trusted-ca-file={}", file("ca.crt")),
            format!("--client-crl-file={}", file("ca.crl")),
        ];
        // A long election timeout would raise the TTLs of leases, and slow down the announcers.
        let mut member = Process::new([QUORATE.to_owned()].into_iter().chain(flags), dir.join("member.log"));
        member.start().unwrap();
        let plain = Client::builder()
            .timeout(HANG)
            .total_timeout(HANG)
            .follow_members(false)
            .build([plain_url])
            .unwrap();
        wait_with_log("the member starts", &member, async || plain.v3().put("/k", "v").await.is_ok()).await;

        let variables = [
            format!("ETCDCTL_ENDPOINTS={secure_url}"),
            format!("ETCDCTL_CACERT={}", file("ca.crt")),
            format!("ETCDCTL_CERT={}", file("app.crt")),
            format!("ETCDCTL_KEY={}", file("app.key")),
        ];
        let start = |line: &str| {
            let patient =
                line.replace("v2 watch", &format!("v2 --timeout=0 --total-timeout={HANG_FLAG} watch"));
            let words = variables.iter().map(String::as_str).chain([QUORATE]).chain(patient.split(' '));
            let mut command = Process::new(["env"].into_iter().chain(words), dir.join(line.replace('/', "")));
            command.start().unwrap();
            command
        };
        let program =
            Client::builder().ca_file(file("ca.crt")).identity_files(file("app.crt"), file("app.key"));
        let program = program.build([secure_url]).unwrap();
        Self { member, plain, program, announcers: ANNOUNCERS.map(start), consumers: CONSUMERS.map(start) }
    }

    /// Makes all clients connect again.
    fn restart_member(&mut self) {
        self.member.kill();
        self.member.start().unwrap();
    }

    /// Waits until each client has reached the member.
    async fn expect_all_clients(&self, stage: &str) {
        let key = format!("/services/{stage}");
        wait_with_log(stage, &self.member, async || self.program.set(&key, "v2").await.is_ok()).await;
        wait_with_log(stage, &self.member, async || self.program.v3().put(&key, "v3").await.is_ok()).await;
        for consumer in &self.consumers {
            // A watch that has only just started may have missed a write.
            wait_with_log(stage, consumer, async || {
                self.plain.set(&key, stage).await.is_ok() && consumer.log_text().contains(stage)
            })
            .await;
        }
        for (announcer, key) in self.announcers.iter().zip(["/up/v2", "/up/ctl"]) {
            wait_with_log(stage, &self.member, async || self.plain.v3().delete(key).await.is_ok()).await;
            wait_with_log(stage, announcer, async || self.plain.get(key).await.is_ok()).await;
        }
    }
}

/// Waits for a condition. A failure shows the log of `process`.
async fn wait_with_log(stage: &str, process: &Process, condition: impl AsyncFn() -> bool) {
    let what = format!("{stage}: {:?}", process.command);
    let look = async || Box::pin(condition()).await.then_some(()).ok_or_else(|| process.log_tail());
    eventually(&what, look).await;
}

fn create_authority(dir: &Path) -> Authority {
    let authority = Authority::new(dir, "ca");
    authority.issue("member", 1, &["127.0.0.1"]);
    authority.issue("app", 2, &[]);
    authority.revoke(&[]);
    authority
}

#[tokio::test]
async fn clients_use_renewed_files_and_ignore_half_written_ones() {
    let temp = tempfile::tempdir().unwrap();
    let (dir, url) = (temp.path(), format!("https://127.0.0.1:{}", free_port()));
    let read = |name: &str| fs::read(dir.join(name)).unwrap();
    let authority = create_authority(dir);
    let old = Client::builder().ca_pem(read("ca.crt")).identity_pem(read("app.crt"), read("app.key"));
    let mut site = Box::pin(Site::start(dir, &url)).await;
    Box::pin(site.expect_all_clients("at-the-start")).await;
    let old = old.build([&url]).unwrap();
    wait_with_log("a write", &site.member, async || old.set("/k", "v").await.is_ok()).await;

    // The member closes the connections with the old certificate, as it does when that expires.
    authority.issue("app", 3, &[]);
    authority.revoke(&[2]);
    site.member.signal(Signal::HUP);
    wait_with_log("revocation", &site.member, async || {
        old.set("/k", "v").await.is_err_and(|error| error.to_string().contains("revoked certificate"))
    })
    .await;
    Box::pin(site.expect_all_clients("after-the-renewal")).await;

    let certificate = read("app.crt");
    fs::write(dir.join("app.crt"), &certificate[..certificate.len() / 2]).unwrap();
    site.restart_member();
    Box::pin(site.expect_all_clients("with-half-a-file")).await;
    for command in site.announcers.iter().chain(&site.consumers) {
        assert!(command.log_text().contains("the new TLS files are invalid"), "{}", command.log_tail());
    }

    create_authority(dir);
    site.restart_member();
    Box::pin(site.expect_all_clients("with-another-authority")).await;
}
