// The Node package etcd3. See ../README.md.
const { readFileSync } = require('node:fs');
const { setTimeout: sleep } = require('node:timers/promises');
const { Etcd3 } = require('etcd3');

const COUNTER = '/app/counter';

function connect({ ETCDCTL_CA_FILE, ETCDCTL_CERT_FILE, ETCDCTL_KEY_FILE, ETCDCTL_USERNAME }) {
  const options = { hosts: process.argv.slice(2) };
  if (ETCDCTL_CA_FILE) {
    options.credentials = {
      rootCertificate: readFileSync(ETCDCTL_CA_FILE),
      certChain: readFileSync(ETCDCTL_CERT_FILE),
      privateKey: readFileSync(ETCDCTL_KEY_FILE),
    };
    // grpc-js uses the host as the TLS server name, and Node refuses an IP address there.
    options.grpcOptions = { 'grpc.ssl_target_name_override': 'localhost' };
  }
  if (ETCDCTL_USERNAME) {
    const [username, password] = ETCDCTL_USERNAME.split(':');
    options.auth = { username, password };
  }
  return new Etcd3(options);
}

async function increment(client) {
  const value = await client.get(COUNTER).string();
  const next = Number(value) + 1;
  const result = await client.if(COUNTER, 'Value', '==', value).then(client.put(COUNTER).value(next)).commit();
  if (result.succeeded) {
    console.log(`swapped ${next}`);
    if (next % 100 >= 80) await sleep(1000);
  }
}

async function main() {
  const client = connect(process.env);
  await client.lease(15).put('/app/alive/node').value('1');
  client.watch().key(COUNTER).startRevision('1').watcher().on('put', (kv) => console.log(`event ${kv.value}`));
  for (;;) {
    await increment(client).catch((error) => console.error(error.message));
    await sleep(100);
  }
}

main();
