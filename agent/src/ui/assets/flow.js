// The topology view: directors, services, real servers, and the traffic between them.
import { directorCard, directorTable, groupsOf, otherNodes, unrecordedNodes } from "./directors.js";
import { applyFilter, initFilter } from "./filter.js";
import { serversOf } from "./servers.js";
import {
  STATE_STYLES,
  formatNumber,
  pluralize,
  formatByteRate,
  elapsedSince,
  element,
  focusButton,
  mutedText,
  nodeButton,
  serverButton,
  withCodeSpans,
} from "./words.js";

const MAX_SERVER_ROWS = 10; // Larger pools are drawn as squares.
const MAX_DOWN_ROWS = 5; // Servers that fail and still get a row in such a pool.
const SPARKLINE_SAMPLES = 90; // Three minutes.
const STATE_ORDER = Object.keys(STATE_STYLES);
// Symbol and CSS class of a service, by `verdictRank`.
const VERDICT_STYLES = [
  ["✕", "bad"],
  ["◐", "odd"],
  ["●", "good"],
];

const directors = document.querySelector("#directors > div");
const services = document.querySelector("#services > div");
const linkLayer = document.getElementById("ways");
const rateHistory = new Map(); // Recent connection rates by service name.
const expandedServices = new Set(); // Services whose full server list is open.
let currentFleet = null,
  currentTraffic = null;

export function renderTopology(fleet) {
  currentFleet = fleet;
  const focused = document.activeElement.closest("button.node")?.dataset;
  const restoreLists = rememberLists();
  const shown = applyFilter(fleet);
  // Beside services, every director stays, because the links start there.
  const hasServices = fleet.services.length > 0,
    nodes = (hasServices ? fleet : shown).nodes.filter((node) => node.director);
  document.getElementById("flow").classList.toggle("with-services", hasServices);
  document.getElementById("services").hidden = !hasServices;
  directors.replaceChildren(
    ...(hasServices ? nodes.map((node) => directorCard(fleet, node)) : [directorTable(fleet, nodes)]),
    otherNodes(fleet, shown.nodes),
    unrecordedNodes(fleet),
  );
  // In a past view, most verdicts are unknown.
  const sorted = shown.services.sort(
    (a, b) => verdictRank(a.service) - verdictRank(b.service) || b.servers.some(hasFailed) - a.servers.some(hasFailed),
  );
  services.replaceChildren(...sorted.map(serviceRow));
  restoreLists();
  if (focused) focusButton(focused);
  renderTraffic();
}

// Returns a function that gives the new lists of all servers the scroll position and the focus of the current ones.
function rememberLists() {
  const parts = () => [...services.querySelectorAll(".all, summary")];
  const keyOf = (part) => `${part.closest(".pool").dataset.pool} ${part.tagName}`;
  const saved = new Map(parts().map((part) => [keyOf(part), [part.scrollTop, part === document.activeElement]]));
  return () => {
    for (const part of parts()) {
      const [scrollTop, hadFocus] = saved.get(keyOf(part)) ?? [];
      if (scrollTop) part.scrollTop = scrollTop;
      if (hadFocus) part.focus({ preventScroll: true });
    }
  };
}

// `traffic` has the rates of the last seconds. It is null for a past time, and without fresh data.
export function setTraffic(traffic) {
  currentTraffic = traffic;
  for (const [name, [rate]] of Object.entries(traffic?.services ?? {})) {
    const samples = rateHistory.get(name) ?? [];
    samples.push(rate);
    rateHistory.set(name, samples.slice(-SPARKLINE_SAMPLES));
  }
  renderTraffic();
}

const verdictRank = (service) => ({ down: 0, serving: 2 })[service.verdict] ?? 1;
const hasFailed = (server) => STATE_STYLES[server.state].color === "bad";
const getsTraffic = (state) => state === "serves" || state === "failing";

function serviceRow({ service, servers }) {
  const head = element("div", { class: "card", data: { service: service.name, vip: service.vip } });
  const sparkline = document.createElementNS("http://www.w3.org/2000/svg", "svg");
  sparkline.append(document.createElementNS("http://www.w3.org/2000/svg", "polyline"));
  sparkline.setAttribute("viewBox", "0 0 96 26");
  sparkline.setAttribute("aria-hidden", "true");
  const rate = element("div", { class: "rate" }, element("span", {}, element("b", {}), mutedText("")), sparkline);
  head.append(
    element("h3", {}, service.name),
    mutedText(`${service.listens.join(", ")} · ${service.scheduler}`),
    rate,
    currentFleet.isPast ? recordedStatus(service) : liveStatus(service),
    element("p", { class: "soft number load" }),
  );
  return element("article", { class: "service" }, head, poolCard(service, servers));
}

function liveStatus(service) {
  const [symbol, color] = VERDICT_STYLES[verdictRank(service)];
  const status = element("p", { class: color }, `${symbol} ${service.ready} of ${service.total} serving`);
  if (service.stands_in) status.append(`, sorry pool ${service.stands_in} serves`);
  else if (service.path && service.verdict !== "down") status.append(...withCodeSpans(`, but ${service.path}`));
  else if (service.verdict === "unknown" || (service.verdict === "down" && service.ready))
    status.append(...withCodeSpans(`, but ${service.reason}`));
  return status;
}

function recordedStatus(service) {
  const [symbol, color] = service.reason ? VERDICT_STYLES[verdictRank(service)] : ["○", "soft"];
  return element("p", { class: color }, `${symbol} `, ...withCodeSpans(service.reason || "unknown"));
}

// Counts all real servers of the service by state, whatever the filter hides.
function poolSummary(service) {
  const servers = serversOf(service);
  const counts = Object.entries(STATE_STYLES).flatMap(([state, { label, counted }]) => {
    const number = servers.filter((server) => server.state === state).length;
    return number ? [`${number === servers.length ? "all" : number} ${counted ?? label}`] : [];
  });
  return `${pluralize(servers.length, "real server", "real servers")}: ${counts.join(", ")}`;
}

function poolCard(service, servers) {
  servers.sort((a, b) => STATE_ORDER.indexOf(a.state) - STATE_ORDER.indexOf(b.state));
  const card = element("div", { class: "card pool", data: { pool: service.name } });
  const summary = poolSummary(service);
  const isFiltered = servers.length < service.servers.length;
  if (isFiltered || servers.length > MAX_SERVER_ROWS) card.append(element("p", {}, summary));
  if (service.has_unrecorded_servers) card.append(element("p", { class: "soft" }, "Discovered real servers: unknown"));
  if (servers.length <= MAX_SERVER_ROWS) {
    card.append(element("div", { class: "rows" }, ...servers.map((server) => realServerRow(server, true))));
    if (!servers.length && !service.has_unrecorded_servers)
      card.append(mutedText(service.servers.length ? "No real server matches" : "No real servers"));
    return card;
  }
  const squares = element("div", {
    class: `squares ${servers.length > 200 ? "many" : ""}`,
    role: "img",
    ariaLabel: summary,
  });
  squares.append(
    ...servers.map((server) =>
      element("i", {
        class: server.state,
        title: `${server.node || server.address} ${STATE_STYLES[server.state].label}`,
        data: { at: server.address, server: server.address },
      }),
    ),
  );
  const down = servers.filter(hasFailed);
  card.append(
    element("div", { class: "rows" }, ...down.slice(0, MAX_DOWN_ROWS).map((server) => realServerRow(server, false))),
    squares,
  );
  const list = element("div", {
    class: "rows all",
    tabIndex: 0,
    role: "group",
    ariaLabel: `All real servers of ${service.name}`,
  });
  const details = element(
    "details",
    { open: expandedServices.has(service.name) },
    element("summary", {}, isFiltered ? `The ${servers.length} that match` : `All ${servers.length} in a list`),
    list,
  );
  const fillList = () =>
    list.childElementCount || list.append(...servers.map((server) => realServerRow(server, false)));
  if (details.open) fillList();
  details.addEventListener("toggle", () => {
    if (details.open) {
      expandedServices.add(service.name);
      fillList();
      renderTraffic();
    } else expandedServices.delete(service.name);
    requestAnimationFrame(drawLinks);
  });
  card.append(details);
  return card;
}

function realServerRow(server, hasLink) {
  const { symbol, color, label } = STATE_STYLES[server.state];
  const downSince = server.downtime?.since;
  const facts = [
    server.node && server.address,
    server.weight !== null && `weight ${server.weight}`,
    server.isSorry && "sorry server",
  ];
  const name = element(
    "span",
    {},
    server.node ? nodeButton(server.node) : serverButton(server.address),
    " ",
    mutedText(facts.filter(Boolean).join(" · ")),
    downSince ? element("span", { class: "soft" }, " · down for ", elapsedSince(downSince)) : "",
  );
  const row = element("div", {
    class: "real",
    data: { at: server.address, state: server.state, words: server.state === "serves" ? "" : label },
  });
  if (hasLink && getsTraffic(server.state)) row.dataset.way = "";
  row.append(
    element("span", { class: color, ariaHidden: "true" }, symbol),
    name,
    element("span", { class: `number load ${color === "good" ? "" : color}` }, server.state === "serves" ? "" : label),
  );
  if (server.reason) row.append(element("span", { class: "why soft" }, ...withCodeSpans(server.reason)));
  if (getsTraffic(server.state)) row.append(element("div", { class: "bar" }, element("i")));
  return row;
}

function renderTraffic() {
  const noTraffic = [0, 0, 0, 0];
  for (const card of directors.querySelectorAll(".card")) {
    const [rate, , bytes] = currentTraffic?.directors[card.dataset.director] ?? noTraffic;
    card.querySelector(".load").textContent =
      rate || bytes ? `${formatNumber(rate)} new/s · ${formatByteRate(bytes)}` : "";
  }
  for (const article of services.querySelectorAll(".service")) {
    const [head, pool] = article.children,
      name = head.dataset.service;
    const [rate, , bytes, connections] = currentTraffic?.services[name] ?? noTraffic;
    const servers = currentTraffic?.servers[name] ?? {};
    head.querySelector(".rate").hidden = head.querySelector(".load").hidden = !currentTraffic?.services[name];
    head.querySelector("b").textContent = formatNumber(rate);
    head.querySelector(".rate .soft").textContent = " new/s";
    head.querySelector(".load").textContent = `${formatByteRate(bytes)} · ${formatNumber(connections)} open`;
    const samples = rateHistory.get(name) ?? [],
      maxSample = Math.max(1, ...samples),
      offset = SPARKLINE_SAMPLES - samples.length;
    head
      .querySelector("polyline")
      .setAttribute(
        "points",
        samples
          .map((sample, index) => `${((offset + index) * 96) / SPARKLINE_SAMPLES},${24 - (22 * sample) / maxSample}`)
          .join(" "),
      );
    const totalRate = Object.values(servers).reduce((sum, [rate]) => sum + rate, 0),
      maxRate = Math.max(0, ...Object.values(servers).map(([rate]) => rate));
    for (const row of pool.querySelectorAll(".real")) {
      const [rate, , connections] = servers[row.dataset.at] ?? noTraffic;
      const share = totalRate ? (100 * rate) / totalRate : 0,
        load = row.querySelector(".load");
      const figures = `${formatNumber(rate)} new/s · ${formatNumber(connections)} open`;
      const open = getsTraffic(row.dataset.state) ? "open" : "still open";
      if (row.dataset.state === "serves") load.textContent = currentTraffic?.services[name] ? figures : "";
      else load.textContent = row.dataset.words + (connections ? `, ${formatNumber(connections)} ${open}` : "");
      const bar = row.querySelector(".bar i");
      if (bar) bar.style.width = `${share}%`;
    }
    for (const square of pool.querySelectorAll(".squares i")) {
      const relativeRate = (servers[square.dataset.at]?.[0] ?? 0) / (maxRate || 1);
      square.classList.toggle("busy", relativeRate > 0.33 && relativeRate <= 0.66);
      square.classList.toggle("busiest", relativeRate > 0.66);
    }
  }
  requestAnimationFrame(drawLinks);
}

// A link's width grows with its byte rate; an idle link is a hairline. Links from one card start side by side.
function drawLinks() {
  const origin = linkLayer.getBoundingClientRect();
  linkLayer.replaceChildren();
  if (!origin.width || !currentFleet) return;
  const maxBytes = Math.max(1, ...Object.values(currentTraffic?.services ?? {}).map(([, , bytes]) => bytes));
  const drawFanOut = (from, targets) => {
    const fromBox = from.getBoundingClientRect(),
      widths = targets.map(([, bytes]) => 1 + 15 * Math.sqrt(bytes / maxBytes));
    let startY =
      fromBox.top - origin.top + Math.min(fromBox.height / 2, 60) - widths.reduce((sum, width) => sum + width, 0) / 2;
    for (const [index, [to]] of targets.entries()) {
      const toBox = to.getBoundingClientRect(),
        width = widths[index],
        startX = fromBox.right - origin.left,
        endX = toBox.left - origin.left,
        bend = (endX - startX) / 2;
      const endY = toBox.top - origin.top + Math.min(toBox.height / 2, 60),
        path = document.createElementNS("http://www.w3.org/2000/svg", "path");
      path.setAttribute(
        "d",
        `M${startX} ${startY + width / 2}C${startX + bend} ${startY + width / 2} ${endX - bend} ${endY} ${endX} ${endY}`,
      );
      path.setAttribute("stroke-width", width);
      linkLayer.append(path);
      startY += width;
    }
  };
  const articles = [...services.querySelectorAll(".service")],
    byteRate = (name) => currentTraffic?.services[name]?.[2] ?? 0;
  for (const holder of directors.querySelectorAll(".holds")) {
    const groups = new Set(groupsOf(currentFleet, { name: holder.dataset.director }).map(({ name }) => name));
    const heads = articles.map(({ firstChild }) => firstChild).filter(({ dataset }) => groups.has(dataset.vip));
    drawFanOut(
      holder,
      heads.map((head) => [head, byteRate(head.dataset.service)]),
    );
  }
  for (const { firstChild: head, lastChild: pool } of articles) {
    const name = head.dataset.service,
      rows = [...pool.querySelectorAll("[data-way]")];
    if (pool.querySelector(".squares")) drawFanOut(head, [[pool, byteRate(name)]]);
    else
      drawFanOut(
        head,
        rows.map((row) => [row, currentTraffic?.servers[name]?.[row.dataset.at]?.[1] ?? 0]),
      );
  }
}

initFilter(() => renderTopology(currentFleet));
new ResizeObserver(drawLinks).observe(document.getElementById("flow"));
