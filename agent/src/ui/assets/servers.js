// The details of real servers: state, connections, last health check and downtime.
import {
  REQUEST_TIMEOUT_MS,
  STATE_STYLES,
  elapsedSince,
  element,
  factList,
  formatByteRate,
  formatDuration,
  formatNumber,
  mutedText,
  pluralize,
  section,
  sinceText,
} from "./words.js";

const MAX_SECTIONS = 10; // Each one costs a request every two seconds.

const checkResults = new Map(); // By URL. Null if the request has failed.
const requestedUrls = new Set(); // The requests in flight.
let currentTraffic = null;

// Returns the real servers of the service's own pool, then those of its sorry pools. A past view has no pools.
export function serversOf({ servers, pools = [] }) {
  const poolByIndex = pools.flatMap((pool) => Array.from({ length: pool.size }, () => pool));
  return servers.map(([address, node, weight, state, reason, downtime], index) => {
    const pool = poolByIndex[index];
    return { address, node, weight, state, reason, downtime, pool, isSorry: pool !== pools[0] };
  });
}

// Returns a section for each service's real server that `isSelected` accepts, starting with those in trouble.
export function serverSections(fleet, isSelected) {
  const found = fleet.services.flatMap((service) =>
    serversOf(service)
      .filter(isSelected)
      .map((server) => ({ service, server })),
  );
  const isUneventful = ({ server }) => ["serves", "stands-by"].includes(server.state);
  found.sort((a, b) => isUneventful(a) - isUneventful(b));
  const sections = found.slice(0, MAX_SECTIONS).map(({ service, server }) => serverSection(fleet, service, server));
  const rest = found.length - sections.length;
  return rest ? [...sections, section("Other services", mutedText(`${rest} more`))] : sections;
}

function serverSection(fleet, service, { address, weight, state, reason, downtime, pool }) {
  const { color, label } = STATE_STYLES[state];
  const facts = [
    ["State", element("div", {}, element("span", { class: color }, label), reason && element("p", {}, reason))],
    ["Weight", String(weight ?? "unknown")],
  ];
  if (pool) {
    const url = `/checks?${new URLSearchParams({ pool: pool.name, server: address })}`;
    facts.push(
      ["Connections", element("span", { class: "connections number", data: { service: service.name, address } })],
      ["Last check", pool.checked ? element("div", { class: "checks", data: { url } }) : mutedText("No health check")],
      ["Downtime", downtimeText(downtime, fleet.now)],
    );
  }
  return section(`${address} in service ${service.name}`, factList(facts));
}

function downtimeText(downtime, now) {
  if (!downtime) return mutedText("None in the recent events");
  const { since, count, ended_ms: endedMs } = downtime;
  const ended = count - (since ? 1 : 0);
  const earlier = pluralize(ended, "earlier outage", "earlier outages");
  return element(
    "div",
    { class: "downtime" },
    since ? element("p", {}, "Down since ", ...sinceText(since, now)) : "",
    ended ? element("p", {}, `${formatDuration(endedMs)} in ${earlier}`) : "",
  );
}

// Fetches the check results of the sections in `parent`. `traffic` is null if it is unknown.
export function refreshServerSections(parent, traffic = currentTraffic) {
  currentTraffic = traffic;
  const urls = new Set([...parent.querySelectorAll(".checks")].map(({ dataset }) => dataset.url));
  for (const url of checkResults.keys()) if (!urls.has(url)) checkResults.delete(url);
  for (const url of urls) {
    if (requestedUrls.has(url)) continue;
    requestedUrls.add(url);
    fetch(url, { signal: AbortSignal.timeout(REQUEST_TIMEOUT_MS) })
      .then((response) => response.json())
      .catch(() => null)
      .then((results) => {
        requestedUrls.delete(url);
        checkResults.set(url, results);
        fillServerSections(parent);
      });
  }
  fillServerSections(parent);
}

// Updates the values that change without the fleet's status. The rest stays, so that it can be selected and copied.
export function fillServerSections(parent) {
  for (const node of parent.querySelectorAll(".connections")) {
    const { service, address } = node.dataset;
    const [rate, bytes, open] = currentTraffic?.servers[service]?.[address] ?? [0, 0, 0];
    node.textContent = currentTraffic?.services[service]
      ? `${formatNumber(open)} open · ${formatNumber(rate)} new/s · ${formatByteRate(bytes)}`
      : "Unknown";
  }
  for (const node of parent.querySelectorAll(".checks")) {
    const results = checkResults.get(node.dataset.url);
    const placeholder = mutedText(results === undefined ? "…" : "No result is available");
    node.replaceChildren(...(results?.length ? results.map(checkResult) : [placeholder]));
  }
}

const checkResult = ({ kind, at, failure, node }) =>
  element(
    "div",
    {},
    element("span", { class: failure === null ? "good" : "bad" }, `${kind} ${failure === null ? "passed" : "failed"}`),
    " ",
    element("span", { class: "soft" }, elapsedSince(at), ` ago, by ${node}`),
    failure ? element("p", {}, failure) : "",
  );
