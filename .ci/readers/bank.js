// A bank of twenty regions with one node each, for the checks of .ci/monitoring.
const { execFileSync, spawn } = require("node:child_process");
const fs = require("node:fs");

const REGIONS = [
  ["de", "Frankfurt", 50.1, 8.7], ["gb", "London", 51.5, -0.1], ["fr", "Paris", 48.9, 2.4], ["nl", "Amsterdam", 52.4, 4.9],
  ["ch", "Zurich", 47.4, 8.5], ["it", "Milan", 45.5, 9.2], ["us", "New York", 40.7, -74.0], ["ca", "Toronto", 43.7, -79.4],
  ["mx", "Mexico City", 19.4, -99.1], ["br", "Sao Paulo", -23.6, -46.6], ["ar", "Buenos Aires", -34.6, -58.4], ["za", "Johannesburg", -26.2, 28.0],
  ["ng", "Lagos", 6.5, 3.4], ["sa", "Riyadh", 24.7, 46.7], ["in", "Mumbai", 19.1, 72.9], ["sg", "Singapore", 1.4, 103.8],
  ["cn", "Shanghai", 31.2, 121.5], ["kr", "Seoul", 37.6, 127.0], ["jp", "Tokyo", 35.7, 139.7], ["au", "Sydney", -33.9, 151.2],
];

const sections = ([name, site, north, east], at) => `
[[site]]
name = "${site}"
coordinates = [${north.toFixed(1)}, ${east.toFixed(1)}]

[[region]]
name = "${name}"
cluster = ${100 + at}
ledgers = ["${at + 1}000..${at + 1}999"]
peering = ["127.0.0.1:${5100 + at}"]
`;

// Starts all regions, and returns their processes by name. Only the first has an admin port.
exports.startBank = (binary, admin) => {
  const run = (command) => execFileSync(binary, command.split(" "));
  run(`cert new --domain bank.example --regions ${REGIONS.map(([name]) => name)} --out bank`);
  fs.writeFileSync("bank.toml", REGIONS.map(sections).join(""));
  const start = ([name, site], at) => {
    run(`format --data-dir ${name} --cluster ${100 + at} --node 1 --nodes 1=127.0.0.1:${5000 + at} --cores 1 --segment 4MiB`);
    const flags = `--data-dir ${name} --map bank.toml --region-tls bank/region-${name} --io threads --reserve-transfers 0 --log error`;
    return [name, spawn(binary, ["start", ...flags.split(" "), "--location", site, "--admin", at ? "none" : admin], { stdio: "inherit" })];
  };
  return Object.fromEntries(REGIONS.map(start));
};
