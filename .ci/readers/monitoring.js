// The checks of .ci/monitoring. They read the metrics through Prometheus and the web console
// through Chromium, for healthy and for failing nodes.
const assert = require("node:assert/strict");
const { execFileSync, spawn } = require("node:child_process");
const fs = require("node:fs");
const { setTimeout: pause } = require("node:timers/promises");
const axe = require("axe-core");
const { chromium } = require("playwright-core");
const tb = require("tigerbeetle-node");
const { startBank } = require("./bank.js");

const [binary, shots] = process.argv.slice(2);
const packaging = `${__dirname}/../../tools/packaging`;
const CLUSTER = "9223372036854775807";
const HOSTILE = '<script>x("\\")</script>';
const PAGES = ["", "groups", "load", "latency", "events", "node"];
const url = (node, path = "") => `http://127.0.0.1:964${node}/${path}`;
const text = async (address) => (await fetch(address)).text();
const isStatus = (status, address) => async () => assert.equal((await fetch(address)).status, status, address);

// Repeats a check until it passes, for two minutes at most.
async function eventually(check) {
  for (const end = Date.now() + 120_000; ; await pause(500)) {
    try {
      return await check();
    } catch (error) {
      if (Date.now() > end) throw error;
    }
  }
}

function start(id, cluster, nodes, settings) {
  const format = `format --data-dir ${id} --cluster ${cluster} --node ${id} --nodes ${nodes} --cores 2 --groups 6 --segment 4MiB`;
  execFileSync(binary, format.split(" "));
  fs.writeFileSync(`${id}.toml`, `data_dir = "${id}"\nadmin = "127.0.0.1:964${id}"\nreserve_transfers = 0\nlog = "error"\n${settings}`);
  return spawn(binary, ["start", "--config", `${id}.toml`], { stdio: "inherit" });
}

// Stops one core's thread as a debugger does, with PTRACE_SEIZE and PTRACE_INTERRUPT.
function stopCore({ pid }, core) {
  const isIt = (thread) => fs.readFileSync(`/proc/${pid}/task/${thread}/comm`, "utf8") === `quorate-${core}\n`;
  const thread = fs.readdirSync(`/proc/${pid}/task`).find(isIt);
  const program = `import ctypes, signal\nfor r in 0x4206, 0x4207: assert ctypes.CDLL(None).ptrace(r, ${thread}, None, None) == 0\nsignal.pause()`;
  spawn("python3", ["-c", program], { stdio: "inherit" });
}

async function pay() {
  const client = tb.createClient({ cluster_id: 7n, replica_addresses: ["3001", "3002", "3003"] });
  const common = { user_data_128: 0n, user_data_64: 0n, user_data_32: 0, ledger: 1, code: 1, flags: 0, timestamp: 0n };
  const account = { ...common, debits_pending: 0n, debits_posted: 0n, credits_pending: 0n, credits_posted: 0n, reserved: 0 };
  const transfer = { ...common, debit_account_id: 1n, credit_account_id: 2n, amount: 1n, pending_id: 0n, timeout: 0 };
  await client.createAccounts([1n, 2n].map((id) => ({ ...account, id })));
  for (let id = 1n; ; await pause(100)) await client.createTransfers(Array.from({ length: 200 }, () => ({ ...transfer, id: id++ })));
}

const api = async (path) => JSON.parse(await text(`http://127.0.0.1:9090/api/v1/${path}`)).data;
const query = async (expression) => (await api(`query?query=${encodeURIComponent(expression)}`)).result;

async function checkPrometheus() {
  const { rules } = (await eventually(() => api("rules"))).groups[0];
  const panels = require(`${packaging}/chart/files/quorate.json`).panels.flatMap((panel) => panel.targets ?? []);
  for (const written of [...rules.map((rule) => rule.query), ...panels.map((target) => target.expr)]) {
    // With `bool`, a false comparison gives 0 instead of an empty result.
    const expression = written.replaceAll("$cluster", "7").replaceAll("$__rate_interval", "1m").replace(/ ([<>]=?|==) /g, "$&bool ");
    await eventually(async () => assert((await query(expression)).some(({ value }) => value[1] !== "NaN"), `no data: ${written}`));
  }
  await eventually(async () => assert((await query("quorate_build_info")).some(({ metric }) => metric.location === HOSTILE)));
  await eventually(async () => execFileSync("promtool", ["check", "metrics"], { input: await text(url(3, "metrics")) }));
  console.log(`${rules.length} alerts and ${panels.length} queries of the dashboard give data`);
}

// Checks the page's layout and accessibility at desktop size in light mode, and at phone size in
// dark mode. The given texts must be visible without scrolling in both.
async function look(page, name, ...texts) {
  for (const [colorScheme, width, height] of [["dark", 360, 740], ["light", 1280, 800]]) {
    await page.emulateMedia({ colorScheme });
    await page.setViewportSize({ width, height });
    for (const wanted of texts) {
      const box = await page.getByText(wanted).first().boundingBox();
      assert(box.y + box.height <= height, `${name}: "${wanted}" is below the first screen`);
    }
    await page.screenshot({ path: `${shots}/${name}-${colorScheme}.png`, fullPage: true, caret: "initial" });
    assert.equal(await page.evaluate("document.documentElement.scrollWidth"), width, `${name} is too wide`);
    if (await page.evaluate("!window.axe")) await page.evaluate(axe.source);
    const found = await page.evaluate("axe.run({ preload: false, resultTypes: ['violations'] }).then((result) => result.violations)");
    assert.deepEqual(found.map(({ id, nodes }) => `${name}, ${colorScheme}: ${id}: ${nodes[0].html}`), []);
  }
}

const open = (page, address) => eventually(async () => assert((await page.goto(address)).ok()));

async function checkKeyboard(page) {
  const tabTo = async (label) => {
    for (let presses = 0; (await page.evaluate("document.activeElement.textContent")) !== label; presses++) {
      assert(presses < 30, `Tab does not reach ${label}`);
      await page.keyboard.press("Tab");
    }
  };
  await open(page, url(1));
  await tabTo("Pause");
  for (const pressed of ["true", "false"]) {
    await page.keyboard.press("Space");
    assert.equal(await page.getAttribute("#pause", "aria-pressed"), pressed);
    assert.equal((await page.innerText("#paused")).includes("paused since"), pressed === "true");
  }
  await tabTo("Histograms");
  // The keyboard focus must survive a refresh of the page.
  const time = await page.textContent("#time");
  await eventually(async () => assert.notEqual(await page.textContent("#time"), time));
  await page.keyboard.press("Enter");
  await page.waitForURL(url(1, "latency"));
}

// Kills one of twenty regions, which the open console and an alert must then name.
async function checkBank(page, regions) {
  await open(page, url(6, "bank"));
  await page.getByText("20 of 20 clusters healthy").waitFor();
  await look(page, "bank");
  await page.setViewportSize({ width: 360, height: 740 });
  await eventually(async () => {
    const own = await page.locator("svg.bank line.link").first().evaluate((line) => new DOMPoint(line.x1.baseVal.value, 0).matrixTransform(line.getScreenCTM()).x);
    assert(own > 0 && own < 360, `on a phone, the map's own region is at ${own}`);
  });
  const alerted = async () => (await query('ALERTS{alertname="QuorateRegionDown", alertstate="firing"}')).map(({ metric }) => metric.region);
  await eventually(async () => assert.deepEqual(await alerted(), []));
  regions.us.kill("SIGKILL");
  const killed = Date.now();
  const seconds = () => ((Date.now() - killed) / 1000).toFixed(1);
  const [shown, fired] = await Promise.all([
    page.getByText("silent: us").waitFor().then(seconds),
    eventually(async () => assert.deepEqual(await alerted(), ["us"])).then(seconds),
  ]);
  console.log(`the console names a killed region after ${shown} s, and the alert after ${fired} s`);
  await look(page, "bank-silent", "Degraded");
  const labels = await page.$$eval("svg.bank rect.label", (all) => all.map((one) => one.getBoundingClientRect().toJSON()));
  const overlap = (a, b) => a !== b && a.left < b.right && b.left < a.right && a.top < b.bottom && b.top < a.bottom;
  assert.equal(labels.length, 20);
  assert(!labels.some((a) => labels.some((b) => overlap(a, b))), "labels of the bank's map overlap");
  for (const region of Object.values(regions)) region.kill("SIGKILL");
}

async function main() {
  // A separate one-node cluster gets a stopped core, so that the minute until /live fails passes
  // during the other checks.
  const lone = start(4, CLUSTER, "4=127.0.0.1:4040", "");
  fs.mkdirSync("5");
  execFileSync("mount", ["-t", "tmpfs", "-o", "size=96m", "tmpfs", "5"]);
  const small = start(5, 8, "5=127.0.0.1:4050", "");
  const nodes = [["Frankfurt", "50.1, 8.7"], ["Dublin", "53.3, -6.3"], ["Stockholm", "59.3, 18.1"]].map(([name, place], at) => {
    const settings = `tigerbeetle = "127.0.0.1:300${at + 1}"\nlocation = '${name}'\ncoordinates = [${place}]\n`;
    const store = `cold = "file://${process.cwd()}/store"\n`;
    return start(at + 1, 7, "1=127.0.0.1:4010,2=127.0.0.1:4020,3=127.0.0.1:4030", store + settings);
  });
  const regions = startBank(binary, "127.0.0.1:9646");
  for (const node of [1, 2, 3, 4, 5, 6]) await eventually(isStatus(200, url(node, "ready")));
  assert.equal(JSON.parse(await text(url(4, "status"))).cluster_text, CLUSTER);
  stopCore(lone, 1);
  pay();
  fs.cpSync(`${packaging}/prometheus`, ".", { recursive: true });
  fs.cpSync(`${packaging}/chart/files/quorate.rules.yml`, "quorate.rules.yml");
  const ofRegion = '      - { targets: ["127.0.0.1:9646"], labels: { cluster: "100" } }\n';
  fs.writeFileSync("prometheus.yml", fs.readFileSync("prometheus.yml", "utf8").replaceAll("15s", "1s") + ofRegion);
  spawn("prometheus", ["--config.file=prometheus.yml", "--storage.tsdb.path=series", "--web.listen-address=127.0.0.1:9090"], { stdio: "ignore" });
  await eventually(isStatus(503, url(4, "ready")));
  await isStatus(200, url(4, "live"))();

  const browser = await chromium.launch({ executablePath: execFileSync("which", ["chromium"]).toString().trim(), args: ["--disable-gpu"] });
  const [page, complaints] = [await browser.newPage(), []];
  page.on("pageerror", (error) => complaints.push(error.message));
  page.on("console", (message) => message.text().includes("Content Security Policy") && complaints.push(message.text()));
  page.on("request", (request) => request.url().startsWith("http://127.0.0.1:964") || complaints.push(request.url()));
  await checkKeyboard(page);
  for (const path of [...PAGES].reverse()) {
    await open(page, url(1, path));
    await look(page, path || "healthy", /^Healthy/);
    assert.doesNotMatch(await page.innerText("main"), /operation \d|16777215/);
  }
  await open(page, url(4));
  await look(page, "stuck", "core 1 has done nothing", "restart that node");

  assert.throws(() => fs.writeFileSync("5/ballast", Buffer.alloc(100 << 20)), { code: "ENOSPC" });
  await eventually(async () => assert((await text(url(5))).includes("are free")));
  await open(page, url(5));
  await look(page, "full", "of 96 MiB are free", "enlarge the disk");
  small.kill("SIGKILL");

  const settings = fs.readFileSync("3.toml", "utf8");
  fs.writeFileSync("3.toml", settings.replace("Stockholm", HOSTILE));
  nodes[2].kill("SIGHUP");
  await checkPrometheus();
  await checkBank(page, regions);
  const plain = await browser.newPage({ javaScriptEnabled: false });
  for (const address of [url(1), url(3, "events"), url(3, "node")]) {
    await eventually(async () => {
      await plain.goto(address);
      assert((await plain.innerText("main")).includes(HOSTILE), address);
    });
    assert.equal(await plain.locator("main script").count(), 0);
  }
  await plain.close();

  // An open page must show changes without being reloaded.
  fs.writeFileSync("3.toml", settings);
  nodes[2].kill("SIGHUP");
  await open(page, url(1));
  await page.getByText("Stockholm").first().waitFor();
  nodes[1].kill("SIGKILL");
  await look(page, "degraded", "Degraded", "no answer from node 2", "systemctl restart quorate");

  // A selected figure stays selected, and the verdict goes on without it.
  await page.locator(".figure").first().selectText();
  const selected = await page.evaluate("getSelection().toString()");
  nodes[2].kill("SIGKILL");
  await page.getByRole("heading", { name: "Unavailable" }).waitFor();
  await page.getByRole("status").getByText("figures are paused").waitFor();
  assert.equal(await page.evaluate("getSelection().toString()"), selected);
  await look(page, "selected");
  await page.evaluate("getSelection().empty()");
  await page.getByText("figures are paused").waitFor({ state: "hidden" });
  await look(page, "unavailable", "Groups have no leader", "and node 3", "systemctl restart quorate");
  nodes[0].kill("SIGKILL");
  await look(page, "gone", "This node does not answer", /^Unknown$/, "was: Unavailable");
  assert.deepEqual(complaints, []);
  await browser.close();
  await eventually(isStatus(503, url(4, "live")));
  console.log(`the console passes; screenshots are in ${shots}`);
}

main().then(() => process.exit(0));
