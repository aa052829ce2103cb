// @ts-check
// Which values are addresses. `quorate services`, `follow` and `dns` accept the same ones.

const IPV4 = /^(?:(?:25[0-5]|2[0-4]\d|1\d\d|[1-9]?\d)(?:\.(?!$)|$)){4}$/;
const LABEL = /^\w[\w-]{0,62}$/;
/** The longest name in the DNS (RFC 1035). */
const NAME_LENGTH = 253;

/**
 * Accepts `HOST:PORT`, a record of SkyDNS, and an endpoint of etcd's gRPC resolver.
 * @param {string} value
 */
export function isAddress(value) {
  const text = value.trim();
  if (!text.startsWith("{")) return isHostAndPort(text);
  let json;
  try {
    json = JSON.parse(text);
  } catch {
    return false;
  }
  const [host, port, address] = [json.host ?? json.Host, json.port ?? json.Port ?? 0, json.addr ?? json.Addr];
  if (typeof host === "string") return (isIpv6(host) || isHost(host)) && (port === 0 || isPort(port));
  return typeof address === "string" && isHostAndPort(address);
}

/** @param {string} text */
function isHostAndPort(text) {
  const [, ipv6, host, port] = text.match(/^(?:\[(.+)\]|([^:]+)):(\d+)$/) ?? [];
  return isPort(Number(port)) && (ipv6 ? isIpv6(ipv6) : isHost(host));
}

/** @param {number} port */
function isPort(port) {
  return Number.isInteger(port) && port > 0 && port < 65_536;
}

/** @param {string} text */
function isIpv6(text) {
  return /^[\da-f:.]+$/i.test(text) && URL.canParse(`http://[${text}]`);
}

/**
 * A name or an IPv4 address. `10.0.0.256` is neither.
 * @param {string} text
 */
function isHost(text) {
  const name = text.replace(/\.$/, "");
  if (/(^|\.)\d+$/.test(name)) return IPV4.test(text);
  return name.length <= NAME_LENGTH && name.split(".").every((label) => LABEL.test(label));
}
