// The filter: hides the services, real servers and nodes that lack one of the typed words.
import { serversOf } from "./servers.js";
import { STATE_STYLES, pluralize, setText } from "./words.js";

const MIN_ROWS = 10; // A fleet with fewer nodes and real servers needs no filter.

const input = document.getElementById("filter-text");
const typedWords = () => input.value.toLowerCase().split(/\s+/).filter(Boolean);

export const initFilter = (onChange) => input.addEventListener("input", onChange);

// Returns the services with their real servers, and the nodes, that match. Shows their numbers.
export function applyFilter(fleet) {
  const words = typedWords();
  const matches = (...texts) => {
    const text = texts.flat().join(" ").toLowerCase();
    return words.every((word) => text.includes(word));
  };
  const services = fleet.services.flatMap((service) => {
    const own = [service.name, service.vip, ...service.listens];
    const servers = serversOf(service).filter(({ address, node, pool, isSorry, state }) => {
      const { label, keywords } = STATE_STYLES[state];
      return !words.length || matches(own, address, node, pool?.name, isSorry ? "sorry" : "", state, label, keywords);
    });
    return servers.length || matches(own, service.verdict) ? [{ service, servers }] : [];
  });
  const nodes = fleet.nodes.filter(({ name, addresses, state }) => matches(name, addresses, state));
  const countServers = (list) => list.reduce((sum, { servers }) => sum + servers.length, 0);
  const counts = fleet.services.length
    ? [
        [services.length, fleet.services.length, "service"],
        [countServers(services), countServers(fleet.services), "real server"],
      ]
    : [[nodes.length, fleet.nodes.length, "node"]];
  const summary = words.length
    ? counts.map(([shown, all, noun]) => `${shown.toLocaleString("en")} of ${pluralize(all, noun, `${noun}s`)}`)
    : [];
  setText(document.getElementById("filter-count"), summary.join(", "));
  const isSmall = fleet.nodes.length + countServers(fleet.services) < MIN_ROWS;
  document.getElementById("filter").hidden = isSmall && !words.length;
  return { services, nodes };
}
