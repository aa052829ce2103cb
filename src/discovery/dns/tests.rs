//! Lookups at name servers on the loopback interface.

use super::*;
use hickory_resolver::proto::op::{Message, ResponseCode};
use hickory_resolver::proto::rr::rdata::CNAME;
use hickory_resolver::proto::rr::{RData, Record};
use rand::{RngExt as _, SeedableRng as _};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, UdpSocket};

const PLAIN: &str = "_etcd-server._tcp.etcd.cluster.local.";
const DOMAIN: &str = "etcd.cluster.local.";
const N1: [&str; 1] = ["http://n1.example:7001"];

/// Completes the response to a query for a name.
type Zone = fn(&str, &mut Message);

fn name(text: &str) -> Name {
    Name::from_ascii(text).unwrap()
}

fn add(response: &mut Message, owner: &str, priority: u16, target: &str) {
    let data = RData::SRV(SRV::new(priority, 0, 7001, name(target)));
    response.add_answer(Record::from_rdata(name(owner), 60, data));
}

fn one_member(asked: &str, response: &mut Message) {
    if asked == PLAIN {
        add(response, asked, 0, "n1.example.");
    } else {
        response.metadata.response_code = ResponseCode::NXDomain;
    }
}

fn refuse(_: &str, response: &mut Message) {
    response.metadata.response_code = ResponseCode::Refused;
}

fn respond(zone: Zone, query: &[u8]) -> Vec<u8> {
    let mut response = Message::from_vec(query).unwrap().into_response();
    let asked = response.queries[0].name().to_ascii();
    zone(&asked, &mut response);
    response.to_vec().unwrap()
}

/// Starts a server that answers with `zone` over UDP, and with [`one_member`] over TCP.
async fn name_server(zone: Zone) -> SocketAddr {
    let (listener, socket) = loop {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        if let Ok(socket) = UdpSocket::bind(listener.local_addr().unwrap()).await {
            break (listener, socket);
        }
    };
    let address = socket.local_addr().unwrap();
    tokio::spawn(async move {
        let mut query = [0; 512];
        while let Ok((length, client)) = socket.recv_from(&mut query).await {
            socket.send_to(&respond(zone, &query[..length]), client).await.unwrap();
        }
    });
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let mut query = vec![0; client.read_u16().await.unwrap().into()];
            client.read_exact(&mut query).await.unwrap();
            let response = respond(one_member, &query);
            client.write_u16(response.len().try_into().unwrap()).await.unwrap();
            client.write_all(&response).await.unwrap();
        }
    });
    address
}

async fn find(config: &str, zones: &[Zone], domain: &str) -> Result<Found, DnsError> {
    let servers = futures_util::future::join_all(zones.iter().copied().map(name_server)).await;
    let resolver = Resolver { servers, ..Resolver::configure(config.as_bytes()).await };
    resolver.find_urls("etcd-server", "", domain).await
}

#[tokio::test]
async fn a_short_name_is_searched_in_the_configured_domains() {
    let found = find("search other.example cluster.local\noptions ndots:5\n", &[one_member], "etcd").await;
    assert_eq!(found.unwrap().urls, N1);

    let resolver = Resolver::configure(b"search x y.\noptions ndots:2\n").await;
    for (text, names) in [("a.b", "a.b.x a.b.y a.b"), ("a.b.c", "a.b.c a.b.c.x a.b.c.y"), ("a.", "a")] {
        let candidates: Vec<_> = resolver.candidates(text).unwrap().iter().map(host).collect();
        assert_eq!(candidates.join(" "), names);
    }
    for text in ["a..b", &"a".repeat(64), &"a.".repeat(130)] {
        assert!(matches!(resolver.candidates(text), Err(DnsError::Name(_))), "{text}");
    }
}

#[tokio::test]
async fn one_of_the_two_names_is_sufficient() {
    let zone: Zone =
        |asked, response| if asked == PLAIN { one_member(asked, response) } else { refuse(asked, response) };
    let found = find("", &[zone], DOMAIN).await.unwrap();
    assert_eq!(found.urls, N1);
    assert!(
        found.failure.unwrap().to_string().contains("for _etcd-server-ssl._tcp.etcd.cluster.local: 127.")
    );
    assert!(matches!(find("", &[refuse], DOMAIN).await, Err(DnsError::NoAnswer { .. })));
    assert!(matches!(find("", &[one_member], "other.example.").await, Err(DnsError::NoRecords { .. })));
}

#[tokio::test]
async fn the_next_server_is_asked_after_a_useless_answer() {
    let useless: [(&str, Zone); 6] = [
        ("refused", refuse),
        ("failed", |_, response| response.metadata.response_code = ResponseCode::ServFail),
        ("empty", |_, _| {}),
        ("another owner", |_, response| add(response, "other.example.", 0, "wrong.example.")),
        ("another question", |asked, response| {
            add(response, asked, 0, "wrong.example.");
            response.queries[0].set_name(name("other.example."));
        }),
        ("another ID, so a timeout", |_, response| response.metadata.id ^= 1),
    ];
    for (what, zone) in useless {
        let found = find("options timeout:1 attempts:5\n", &[zone, one_member], DOMAIN).await;
        assert_eq!(found.expect(what).urls, N1, "{what}");
    }
}

#[tokio::test]
async fn a_long_answer_arrives_over_tcp() {
    let found = find("", &[|_, response| response.metadata.truncation = true], DOMAIN).await;
    assert_eq!(found.unwrap().urls, N1);
}

#[tokio::test]
async fn only_servers_of_the_name_count_by_priority_and_in_lower_case() {
    let zone: Zone = |asked, response| {
        if asked != PLAIN {
            return add(response, asked, 0, ".");
        }
        response.add_answer(Record::from_rdata(name(asked), 60, RData::CNAME(CNAME(name("alias.example.")))));
        add(response, "alias.example.", 20, "N1.Example.");
        add(response, "other.example.", 0, "wrong.example.");
        add(response, "alias.example.", 10, "n2.example.");
    };
    assert_eq!(find("", &[zone], DOMAIN).await.unwrap().urls, ["http://n2.example:7001", N1[0]]);
}

#[test]
fn weights_decide_how_often_a_server_is_the_first() {
    let records = [(0, "never."), (1, "light."), (3, "heavy.")]
        .map(|(weight, host)| SRV::new(0, weight, 1, name(host)));
    let mut rng = rand_chacha::ChaCha8Rng::seed_from_u64(1);
    let orders: Vec<_> = (0..1000).map(|_| urls("http", &records, || rng.random())).collect();
    assert!(orders.iter().all(|order| order[2] == "http://never:1"));
    let heavy = orders.iter().filter(|order| order[0] == "http://heavy:1").count();
    assert!((700..800).contains(&heavy), "{heavy}");
}

#[tokio::test]
async fn servers_and_options_come_from_resolv_conf() {
    let text = "nameserver 192.0.2.1\nnameserver fe80::1%lo\nnameserver x\nnameserver 192.0.2.2\n\
                nameserver 192.0.2.3\noptions timeout:99 attempts:3\n";
    let resolver = Resolver::configure(text.as_bytes()).await;
    let servers: Vec<_> = resolver.servers.iter().map(ToString::to_string).collect();
    assert_eq!(servers, ["192.0.2.1:53", "[fe80::1%1]:53", "192.0.2.2:53"]);
    assert_eq!((resolver.timeout.as_secs(), resolver.attempts), (30, 3));
    assert_eq!(Resolver::configure(b"").await.servers, [SocketAddr::from(([127, 0, 0, 1], 53))]);
}
