// A `metlog up --demo` with a folder and ports of its own, and what is sent to it besides the demo.
import { spawn, spawnSync } from "node:child_process";
import { createSocket } from "node:dgram";
import { appendFileSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { json } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";

/** Longest wait for anything of the server. */
const WAIT_MS = 60_000;

/** Closes the default ports, which other programs on this host may want, or send to. */
const LISTENER = `[listener]\notlp_http = "127.0.0.1:0"\n${["otlp_grpc", "jaeger_compact", "jaeger_binary", "jaeger_http", "jaeger_grpc", "zipkin", "scribe", "milo", "sampling"].map((key) => `${key} = ""\n`).join("")}`;

/** Text that would do something, were it anything but text. */
export const HOSTILE = {
  script: "<script>window.hacked = 1</script>",
  image: "<img src=x onerror=\"window.hacked = 1\">",
  attribute: "\" onmouseover=\"window.hacked = 1\" x=\"",
  link: ["javascript", "window.hacked=1"].join(":"),
  entity: "&lt;b&gt;&#x3c;script&#x3e;",
  bidi: "evil\u202egnp.exe",
  control: "\u001b[31mred\u001b[0m\u0007\r\nsecond line",
  formula: "=HYPERLINK(\"http://example.org\",\"x\")",
  close: "</textarea></title></style></svg><script>window.hacked = 1</script>",
};

/** Starts a server that ends with this process at the latest: a view that runs out of time does not stop its own. */
function launch(...command) {
  const child = spawn(...command);
  const kill = () => child.kill("SIGKILL");
  process.on("exit", kill);
  return child.once("exit", () => process.off("exit", kill));
}

export class Server {
  /** Starts it as the demo is. */
  static startDemo(binary) {
    return Server.startWith(binary, ["--demo"], "", { hasReceivers: false });
  }

  /** Starts it with these flags, and with more lines at the end of its configuration. */
  static async startWith(binary, flags, settings, { hasReceivers = true, hasFolder = true, environment = {} } = {}) {
    const server = new Server();
    server.environment = environment;
    server.binary = binary;
    server.folder = mkdtempSync(join(tmpdir(), "metlog-page-"));
    server.reports = join(server.folder, "reports");
    mkdirSync(server.reports);
    const config = join(server.folder, "metlog.toml");
    // The demo has its own folder of reports only where none is configured.
    const web = hasFolder ? `[web]\nreports = "${server.reports}"\n` : "";
    writeFileSync(config, `${LISTENER}[query]\ntime_max = "2m"\n[statsd]\nflush_interval = "1s"\n[sink.parquet]\nroll_after = "5s"\n${web}`);
    appendFileSync(config, (hasReceivers ? await server.startReceivers() : "") + settings);
    const any = "127.0.0.1:0";
    server.arguments = ["up", ...flags, "--config", config, "--data", join(server.folder, "data"), "--http", any, "--metlog", any, "--statsd", any];
    await server.run();
    return server;
  }

  /** Starts the process, and learns its addresses. */
  async run() {
    this.process = launch(this.binary, this.arguments, { cwd: this.folder, env: { ...process.env, ...this.environment }, stdio: ["ignore", "pipe", "inherit"] });
    let text = "";
    this.process.stdout.on("data", (more) => { text += more; });
    await this.until("the server is up", () => /web UI +(http\S+)/.test(text));
    const address = (name) => text.match(new RegExp(`^ +${name} +(\\S+)`, "m"))[1];
    this.base = address("web UI").replace(/\/$/, "");
    this.metlog = Number(address("metlog").split(":")[1]);
    this.statsd = Number(address("statsd").split(":")[1]);
    this.otlp = `http://${address("otlp_http")}`;
  }

  async end() {
    const ended = new Promise((ended) => { this.process.once("exit", ended); });
    this.process.kill("SIGTERM");
    await ended;
  }

  /** Stops it, does something meanwhile, and starts it on the same data, with other ports. */
  async restart(meanwhile) {
    await this.end();
    try {
      await meanwhile();
    } finally {
      await this.run();
    }
  }

  /** Starts it without the demo's reports, so that each test finds only its own. With receivers, the demo saves no alert. */
  static async start(binary) {
    const server = await Server.startWith(binary, ["--demo"], "");
    rmSync(join(server.folder, "data/warehouse/saved"), { recursive: true });
    await server.sendHostile();
    await server.until("the hostile messages", async () => (await server.sql("select count(*) as n from messages where payload like '%hacked%'"))[0].n > 0);
    return server;
  }

  /** Returns the configuration of two receivers: `chat`, whose messages go to `notifications`, and `pager`, which fails. */
  async startReceivers() {
    this.notifications = [];
    const receivers = createServer(async (request, response) => {
      if (request.url === "/chat") this.notifications.push(await json(request));
      response.writeHead(request.url === "/chat" ? 200 : 404).end();
    }).unref();
    await new Promise((listening) => { receivers.listen(0, "127.0.0.1", listening); });
    const entry = (name, type) => `[[alert.receivers]]\nname = "${name}"\ntype = "${type}"\nurl = "http://127.0.0.1:${receivers.address().port}/${name}"\n`;
    return entry("chat", "slack") + entry("pager", "alertmanager");
  }

  /** Waits until something is so. */
  async until(what, is) {
    const end = Date.now() + WAIT_MS;
    for (;;) {
      if (await is()) return;
      if (Date.now() > end) throw new Error(`not within ${WAIT_MS} ms: ${what}`);
      await sleep(50);
    }
  }

  async sql(query) {
    const response = await fetch(`${this.base}/api/sql`, { method: "POST", body: JSON.stringify({ query }) });
    if (!response.ok) throw new Error(await response.text());
    return response.json();
  }

  /** Sends messages in Metlog JSON. */
  async send(...messages) {
    await this.datagrams(this.metlog, messages.map((message) => JSON.stringify(message)));
  }

  async datagrams(port, texts) {
    const socket = createSocket("udp4");
    for (const text of texts) await new Promise((sent, failed) => { socket.send(text, port, "127.0.0.1", (error) => (error ? failed(error) : sent())); });
    await new Promise((closed) => { socket.close(closed); });
  }

  /** Everything hostile, wherever text of others is shown. */
  async sendHostile() {
    await this.send(...Object.values(HOSTILE).map((text) => ({ type: text, logger: text, severity: 3, payload: text, metlog_hostname: text, tokens: [text], fields: { [text]: text, user: text } })));
    await this.datagrams(this.metlog, ["{broken <script>window.hacked = 1</script>"]);
    await this.datagrams(this.statsd, ["<script>window.hacked=1</script>:1|c", "\"onerror=x:1|ms|#<img src=x>:<b>,a:b"]);
    writeFileSync(join(this.reports, "<b>hostile.toml"), `title = '''${HOSTILE.script}'''\nanswers = '''${HOSTILE.image}'''\nsql = '''select '${HOSTILE.script}' as "${HOSTILE.image.replaceAll('"', '""')}", 1 as n'''\n`);
    writeFileSync(join(this.reports, "broken.toml"), "title = 'Broken'\n\nsqll = 'select 1'\n");
  }

  /** A `metlog serve` over the warehouse of this server, while something is done with its address. */
  async serving(work) {
    const reading = launch(this.binary, ["serve", "--warehouse", `file://${join(this.folder, "data/warehouse")}`, "--http", "127.0.0.1:0"], { cwd: this.folder, stdio: ["ignore", "pipe", "inherit"] });
    let text = "";
    reading.stdout.on("data", (more) => { text += more; });
    try {
      await this.until("metlog serve is up", () => /web UI +(http\S+)/.test(text));
      await work(text.match(/web UI +(http\S+)/)[1].replace(/\/$/, ""));
    } finally {
      const ended = new Promise((ended) => { reading.once("exit", ended); });
      reading.kill("SIGTERM");
      await ended;
    }
  }

  /** A `metlog up` with users of its own, while something is done with its address: `ann` reads `sync`, with this password. */
  async guarded(password, work) {
    const folder = mkdtempSync(join(tmpdir(), "metlog-page-users-"));
    const line = spawnSync(this.binary, ["password"], { input: `${password}\n`, encoding: "utf8" }).stdout;
    const config = join(folder, "metlog.toml");
    writeFileSync(config, `${LISTENER}[access]\nhosts = ["metlog.test"]\n[[access.users]]\nname = "ann"\n${line}loggers = ["sync"]\n`);
    const any = "127.0.0.1:0";
    const guarded = launch(this.binary, ["up", "--config", config, "--data", join(folder, "data"), "--http", any, "--metlog", any, "--statsd", any], { cwd: folder, stdio: ["ignore", "pipe", "inherit"] });
    let text = "";
    guarded.stdout.on("data", (more) => { text += more; });
    try {
      await this.until("the guarded server is up", () => /web UI +(http\S+)/.test(text));
      await work(text.match(/web UI +(http\S+)/)[1].replace(/\/$/, ""));
    } finally {
      const ended = new Promise((ended) => { guarded.once("exit", ended); });
      guarded.kill("SIGTERM");
      await ended;
      rmSync(folder, { recursive: true, force: true });
    }
  }

  async stop() {
    await this.end();
    rmSync(this.folder, { recursive: true, force: true });
  }
}
