//! Warnings about settings that are valid, but unwise or without effect. Each ends with a remedy.

use super::port::Port;
use super::validate::authority_of;
use super::{Config, HttpUrl};
use crate::text::setting::Setting;
use reqwest::Url;

impl Config {
    /// Returns warnings about settings that are valid, but probably a mistake.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let cors = self.name_of(Setting::Cors);
        let mut warnings: Vec<String> =
            self.cors.iter().filter_map(|origin| cors_warning(cors, origin)).collect();
        for (setting, urls, listen_setting, listen) in [
            (
                Setting::AdvertiseClientUrls,
                &self.advertise_client_urls,
                Setting::ListenClientUrls,
                &self.listen_client_urls,
            ),
            (
                Setting::InitialAdvertisePeerUrls,
                &self.initial_advertise_peer_urls,
                Setting::ListenPeerUrls,
                &self.listen_peer_urls,
            ),
        ] {
            let (setting, listen_setting) = (self.name_of(setting), self.name_of(listen_setting));
            if let Some(url) = urls.iter().find(|url| url.is_unspecified()) {
                warnings.push(format!(
                    "{setting} has {url}, which cannot be dialled from another machine: use an address of this one"
                ));
            } else if let Some(url) = urls.iter().find(|url| !url.is_loopback())
                && listen.iter().all(HttpUrl::is_loopback)
            {
                warnings.push(format!(
                    "{setting} has {url}, but this member listens only on the loopback interface: set {listen_setting}"
                ));
            }
        }
        // If `-peer-addr auto` has found nothing, the start fails with the reason.
        if self.discovery.as_deref().is_some_and(is_remote)
            && self.peer_address_source.as_ref().map_or(!self.needs_address, Result::is_ok)
            && let Some(url) = self.initial_advertise_peer_urls.iter().find(|url| url.is_loopback())
        {
            warnings.push(format!(
                "members on other machines cannot reach the peer URL {url}: is {} or {} missing?",
                self.name_of(Setting::PeerAddr),
                self.name_of(Setting::InitialAdvertisePeerUrls)
            ));
        }
        let [listed, discovery, srv] =
            [Setting::InitialCluster, Setting::Discovery, Setting::DiscoverySrv].map(|it| self.name_of(it));
        if self.joins_listed_members() && (self.discovery.is_some() || self.discovery_srv.is_some()) {
            warnings.push(format!(
                "this member joins the members of {listed} without discovery: remove {discovery} or {srv}"
            ));
        }
        if self.discovery_v3.is_set() && self.has_other_bootstrap() {
            let text = "-discovery-token and -discovery-endpoints have no effect beside -initial-cluster, -discovery or \
                        -discovery-srv: keep one way to find the cluster";
            warnings.push(text.to_owned());
        }
        warnings.extend(self.healing_warnings());
        warnings.extend(self.secret_warning());
        warnings.extend(self.open_port_warning());
        warnings.extend(self.ports().iter().flat_map(Port::warnings));
        warnings
    }
}

/// A member compares the value with the header `Origin`, which browsers write in exactly one way.
fn cors_warning(setting: &str, value: &str) -> Option<String> {
    let remedy = match Url::parse(value).ok().filter(|url| url.has_host() && !value.contains('*')) {
        _ if ["*", "null"].contains(&value) => {
            return Some(format!(
                "{setting} {value:?} lets every web page that is open in a browser on this network read and change all \
                 keys and members: list the origins of your pages instead"
            ));
        }
        Some(url) => {
            let port = url.port().map_or_default(|port| format!(":{port}"));
            let origin = format!("{}://{}{port}", url.scheme(), url.host_str()?);
            (origin != value).then(|| format!("write {origin}"))?
        }
        None => "list each origin in the form https://HOST[:PORT]".to_owned(),
    };
    Some(format!("{setting} {value:?} can never match the origin of a web page: {remedy}"))
}

fn is_remote(url: &str) -> bool {
    authority_of(url).is_some_and(|authority| {
        let text = format!("http://{authority}");
        let with_port: Result<HttpUrl, _> = text.parse().or_else(|_| format!("{text}:80").parse());
        !with_port.is_ok_and(|url| url.is_loopback())
    })
}
