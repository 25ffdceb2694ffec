// Sends an alert with node-apn, and prints the result. The argument is JSON: see test_push.py.
const { readFileSync } = require("node:fs");
const apn = require("@parse/node-apn");

const given = JSON.parse(process.argv[2]);
const url = new URL(given.url);
const provider = new apn.Provider({
  address: url.hostname,
  port: Number(url.port),
  ca: [readFileSync(given.ca_file)],
  token: { key: given.key_file, keyId: given.key_id, teamId: given.team_id },
});
const alert = new apn.Notification({ alert: "Hello", topic: given.topic, pushType: "alert" });
provider.send(alert, given.tokens).then(({ sent, failed }) => {
  const reasons = failed.map((one) => one.response?.reason ?? String(one.error));
  console.log(JSON.stringify({ sent: sent.map((one) => one.device), failed: reasons }));
  return provider.shutdown();
});
