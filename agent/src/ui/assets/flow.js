// Directors, services and real servers, and the ways between them.
import { SIGNS, amount, count, flow, make, soft } from "./words.js";

const FEW = 10; // More real servers than this become squares.
const TOLD = 5; // So many that get no traffic are told one by one all the same.
const SAMPLES = 90; // Of the small graphs: three minutes.
const RANK = { down: 0, drains: 1, serves: 2, idle: 3, "stands-by": 4 };

const directors = document.querySelector("#directors > div");
const services = document.querySelector("#services > div");
const ways = document.getElementById("ways");
const rates = new Map(); // Of each service, the last ones.
const open = new Set(); // Services whose whole list somebody reads.
let shown = null, carried = null;

export function draw(fleet) {
  shown = fleet;
  directors.replaceChildren(...fleet.nodes.filter((node) => node.director).map(director));
  const order = [...fleet.services].sort((a, b) => trouble(a) - trouble(b));
  services.replaceChildren(...order.map(service));
  if (!order.length) services.append(make("p", { class: "soft" }, "There is no service yet. ", make("code", {}, "lvsctl apply -f FILE"), " makes some."));
  fill();
}

// Takes the figures of the last seconds; none of the past are known.
export function carry(traffic) {
  carried = traffic;
  for (const [name, [rate]] of Object.entries(traffic?.services ?? {})) {
    const known = rates.get(name) ?? [];
    known.push(rate);
    rates.set(name, known.slice(-SAMPLES));
  }
  fill();
}

const trouble = (service) => ({ down: 0, serving: 2 })[service.verdict] ?? 1;

function director(node) {
  // A router uses the directors whose route is as good as that of the group's `holder`.
  const carries = ({ holder, routes }) => routes ? holder && routes[node.name]?.[0] === routes[holder][0] : holder === node.name;
  const groups = shown.vips.filter(carries);
  const held = groups.flatMap((vip) => vip.addresses.map((address) => make("div", { class: "number" }, address, " ", soft(vip.name))));
  const unready = shown.vips.map((vip) => vip.routes?.[node.name]).find((route) => route && route[0] !== "ready");
  const [sign, look, words] = !node.reachable ? ["✕", "bad", "unreachable"]
    : unready ? ["◐", "odd", unready.filter(Boolean).join(": ")]
    : node.unready ? ["◐", "odd", node.unready]
    : held.length ? ["▲", "", groups.every((vip) => vip.routes) ? "announces" : "answers for"] : ["●", "good", "ready to take over"];
  const state = make("p", {}, make("span", { class: look }, sign), ` ${words}`);
  const card = make("article", { class: `card ${held.length ? "holds" : ""} ${node.reachable ? "" : "lost"}`, data: { director: node.name } });
  card.append(make("h3", {}, node.name), state, ...held, make("p", { class: "soft number load" }));
  return card;
}

function service(it) {
  const head = make("div", { class: "card", data: { service: it.name } });
  const [sign, look] = [["✕", "bad"], ["◐", "odd"], ["●", "good"]][trouble(it)];
  const graph = document.createElementNS("http://www.w3.org/2000/svg", "svg");
  graph.append(document.createElementNS("http://www.w3.org/2000/svg", "polyline"));
  graph.setAttribute("viewBox", "0 0 96 26");
  graph.setAttribute("aria-hidden", "true");
  const rate = make("div", { class: "rate" }, make("span", {}, make("b", {}), soft("")), graph);
  const serve = make("p", { class: look }, `${sign} ${it.ready} of ${it.total} serving`);
  if (it.stands_in) serve.append(`, sorry pool ${it.stands_in} serves`);
  else if (it.path && it.verdict !== "down") serve.append(`, but ${it.path}`);
  else if (it.verdict === "unknown" || (it.verdict === "down" && it.ready)) serve.append(`, but ${it.reason}`);
  head.append(make("h3", {}, it.name), soft(`${it.listens.join(", ")} · ${it.scheduler}`), rate, serve, make("p", { class: "soft number load" }));
  return make("article", { class: "service" }, head, pool(it));
}

function pool(it) {
  const servers = it.servers.map(([address, node, weight, state, reason]) => ({ address, node, weight, state, reason }));
  servers.sort((a, b) => RANK[a.state] - RANK[b.state]);
  const card = make("div", { class: "card pool", data: { pool: it.name } });
  if (servers.length <= FEW) {
    card.append(make("div", { class: "rows" }, ...servers.map((one) => real(one, true))));
    if (!servers.length) card.append(soft("No real servers"));
    return card;
  }
  const states = Object.keys(RANK).map((state) => [state, servers.filter((one) => one.state === state).length]).filter(([, number]) => number);
  const words = states.length === 1 && states[0][0] === "serves" ? `${count(servers.length, "real server", "real servers")}, all serve` : `${count(servers.length, "real server", "real servers")}: ${states.map(([state, number]) => `${number} ${SIGNS[state][2].replace("gets", "get").replace("has", "have").replace(/^(serve|drain|stand)s/, "$1")}`).join(", ")}`;
  const squares = make("div", { class: `squares ${servers.length > 200 ? "many" : ""}`, role: "img", ariaLabel: words });
  squares.append(...servers.map((one) => make("i", { class: one.state, title: `${one.node || one.address} ${SIGNS[one.state][2]}`, data: { at: one.address } })));
  const odd = servers.filter((one) => one.state === "down");
  card.append(make("p", {}, words), make("div", { class: "rows" }, ...odd.slice(0, TOLD).map((one) => real(one, false))), squares);
  const list = make("div", { class: "rows all", tabIndex: 0, role: "group", ariaLabel: `All real servers of ${it.name}` });
  const all = make("details", { open: open.has(it.name) }, make("summary", {}, `All ${servers.length} in a list`), list);
  const write = () => list.childElementCount || list.append(...servers.map((one) => real(one, false)));
  if (all.open) write();
  all.addEventListener("toggle", () => {
    if (all.open) { open.add(it.name); write(); fill(); } else open.delete(it.name);
    requestAnimationFrame(lines);
  });
  card.append(all);
  return card;
}

function real(one, way) {
  const [sign, look, words] = SIGNS[one.state];
  const name = make("span", {}, make("b", {}, one.node || one.address), " ", soft(`${one.node ? `${one.address} · ` : ""}weight ${one.weight}`));
  const row = make("div", { class: "real", data: { at: one.address, state: one.state, words: one.state === "serves" ? "" : words } });
  if (way) row.dataset.way = "";
  row.append(make("span", { class: look, ariaHidden: "true" }, sign), name, make("span", { class: `number load ${look === "good" ? "" : look}` }, one.state === "serves" ? "" : words));
  if (one.reason) row.append(make("span", { class: "why soft" }, one.reason));
  if (one.state === "serves") row.append(make("div", { class: "bar" }, make("i")));
  return row;
}

// Puts the figures where they belong.
function fill() {
  const none = [0, 0, 0, 0];
  for (const card of directors.children) {
    const [rate, , bytes] = carried?.directors[card.dataset.director] ?? none;
    card.querySelector(".load").textContent = rate || bytes ? `${amount(rate)} new/s · ${flow(bytes)}` : "";
  }
  for (const article of services.querySelectorAll(".service")) {
    const [head, pool] = article.children, name = head.dataset.service;
    const [rate, , bytes, connections] = carried?.services[name] ?? none;
    const servers = carried?.servers[name] ?? {};
    head.querySelector(".rate").hidden = head.querySelector(".load").hidden = !carried?.services[name];
    head.querySelector("b").textContent = amount(rate);
    head.querySelector(".rate .soft").textContent = " new/s";
    head.querySelector(".load").textContent = `${flow(bytes)} · ${amount(connections)} open`;
    const known = rates.get(name) ?? [], top = Math.max(1, ...known), begin = SAMPLES - known.length;
    head.querySelector("polyline").setAttribute("points", known.map((it, place) => `${((begin + place) * 96) / SAMPLES},${24 - (22 * it) / top}`).join(" "));
    const all = Object.values(servers).reduce((sum, [rate]) => sum + rate, 0), most = Math.max(0, ...Object.values(servers).map(([rate]) => rate));
    for (const row of pool.querySelectorAll(".real")) {
      const [rate, , connections] = servers[row.dataset.at] ?? none;
      const share = all ? (100 * rate) / all : 0, load = row.querySelector(".load");
      if (row.dataset.state === "serves") load.textContent = carried ? `${amount(rate)} new/s` : "";
      else load.textContent = row.dataset.words + (connections ? `, ${amount(connections)} still open` : "");
      const bar = row.querySelector(".bar i");
      if (bar) bar.style.width = `${share}%`;
    }
    for (const square of pool.querySelectorAll(".squares i")) {
      const part = (servers[square.dataset.at]?.[0] ?? 0) / (most || 1);
      square.classList.toggle("busy", part > 0.33 && part <= 0.66);
      square.classList.toggle("busiest", part > 0.66);
    }
  }
  requestAnimationFrame(lines);
}

// A line is as wide as what it carries, in bytes; one that carries nothing is a hair. Lines from one card leave it side by side.
function lines() {
  const at = ways.getBoundingClientRect();
  ways.replaceChildren();
  if (!at.width || !shown) return;
  const most = Math.max(1, ...Object.values(carried?.services ?? {}).map(([, , bytes]) => bytes));
  const fan = (from, all) => {
    const a = from.getBoundingClientRect(), widths = all.map(([, bytes]) => 1 + 15 * Math.sqrt(bytes / most));
    let y = a.top - at.top + Math.min(a.height / 2, 60) - widths.reduce((sum, width) => sum + width, 0) / 2;
    for (const [place, [to]] of all.entries()) {
      const b = to.getBoundingClientRect(), width = widths[place], x = a.right - at.left, u = b.left - at.left, bend = (u - x) / 2;
      const v = b.top - at.top + Math.min(b.height / 2, 60), path = document.createElementNS("http://www.w3.org/2000/svg", "path");
      path.setAttribute("d", `M${x} ${y + width / 2}C${x + bend} ${y + width / 2} ${u - bend} ${v} ${u} ${v}`);
      path.setAttribute("stroke-width", width);
      ways.append(path);
      y += width;
    }
  };
  const articles = [...services.querySelectorAll(".service")], bytes = (name) => carried?.services[name]?.[2] ?? 0;
  for (const holder of directors.querySelectorAll(".holds")) fan(holder, articles.map(({ firstChild }) => [firstChild, bytes(firstChild.dataset.service)]));
  for (const { firstChild: head, lastChild: pool } of articles) {
    const name = head.dataset.service, rows = [...pool.querySelectorAll("[data-way][data-state=serves]")];
    if (pool.querySelector(".squares")) fan(head, [[pool, bytes(name)]]);
    else fan(head, rows.map((row) => [row, carried?.servers[name]?.[row.dataset.at]?.[1] ?? 0]));
  }
}

new ResizeObserver(lines).observe(document.getElementById("flow"));
