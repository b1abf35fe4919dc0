// Entry point of the web UI: logs in, subscribes to the event stream, and renders the fleet's status.
import { closeDetails, initDetails, renderDetails, setDetailsTraffic } from "./details.js";
import { setTraffic, renderTopology } from "./flow.js";
import { renderDisconnected, renderOtherWebUis, renderPending, renderSummary } from "./summary.js";
import { clearEvents, initTimeline, addEvents, hasUncommittedEventsUntil, setCurrentTime } from "./time.js";
import { elapsedSince, formatExactTime, setClock } from "./words.js";

const STALE_AFTER_MS = 8000; // The agent sends a message every two seconds.
const MAX_OTHER_WEB_UIS = 5;

const byId = (id) => document.getElementById(id);
let liveFleet = null; // The latest state, also while a past time is shown.
const webUis = new Map(); // URLs by node name. An unreachable node reports none, but may be the one that survives.
let selectedTime = null; // Null in the live view.
let lastMessageAt = 0,
  stream = null;

// The token is in the URL fragment, which is not sent to servers, so a link preview cannot consume it.
async function login() {
  const token = location.hash.slice(1);
  if (!token) return;
  history.replaceState(null, "", "/");
  const response = await fetch("/login", { method: "POST", body: token });
  if (!response.ok) byId("refused").textContent = await response.text();
}

function openStream() {
  stream?.close();
  stream = new EventSource("/stream");
  const on = (name, handle) =>
    stream.addEventListener(name, (event) => {
      lastMessageAt = Date.now();
      handle(JSON.parse(event.data));
    });
  on("fleet", (fleet) => {
    liveFleet = fleet;
    for (const { name, reachable, web_ui: url } of fleet.nodes) if (reachable) webUis.set(name, url);
    if (selectedTime === null) renderFleet(fleet);
  });
  on("traffic", (traffic) => {
    setCurrentTime(traffic.now);
    if (liveFleet) liveFleet.now = traffic.now;
    if (selectedTime === null) {
      setClock(traffic.now);
      setTraffic(traffic);
      setDetailsTraffic(traffic);
    }
    updateStaleness();
  });
  on("past", ({ events, uncommitted, since, all: isFullHistory }) => {
    if (isFullHistory) clearEvents();
    addEvents(events, uncommitted, since);
  });
  stream.addEventListener("error", handleStreamError);
}

// EventSource does not expose the HTTP status, so a separate request checks whether the browser is logged in.
async function handleStreamError() {
  updateStaleness();
  if (stream.readyState !== EventSource.CLOSED) return;
  const response = await fetch("/who").catch(() => null);
  const isLoggedOut = response?.status === 401;
  byId("login").hidden = !isLoggedOut;
  for (const id of ["wrong", "flow", "time"]) byId(id).hidden = isLoggedOut || (id === "time" && !liveFleet);
  if (isLoggedOut) {
    closeDetails();
    byId("pending").hidden = true;
    renderDisconnected("Not logged in.");
    byId("seen").textContent = "";
  }
  setTimeout(openStream, isLoggedOut ? 30000 : 2000);
}

function updateStaleness() {
  const isStale = liveFleet !== null && Date.now() - lastMessageAt > STALE_AFTER_MS;
  if (isStale === document.body.classList.contains("silent")) return;
  document.body.classList.toggle("silent", isStale);
  renderOtherWebUis(isStale ? otherWebUis() : []);
  if (isStale)
    renderDisconnected(
      `No data from ${liveFleet.node} since ${formatExactTime(lastMessageAt, Date.now())}. Reconnecting.`,
    );
  else if (selectedTime === null) renderFleet(liveFleet);
}

// Returns [name, URL] of other nodes with a web UI, directors first.
function otherWebUis() {
  const nodes = liveFleet.nodes.filter(({ name }) => name !== liveFleet.node && webUis.get(name));
  nodes.sort((a, b) => b.director - a.director);
  return nodes.slice(0, MAX_OTHER_WEB_UIS).map(({ name }) => [name, webUis.get(name)]);
}

function renderFleet(fleet) {
  document.body.classList.remove("waiting");
  byId("login").hidden = true;
  byId("flow").hidden = byId("wrong").hidden = false;
  byId("fleet").textContent = fleet.fleet;
  setClock(fleet.now);
  const { number, author, at, message } = fleet.revision;
  const revision = number
    ? [`Revision ${number} by ${author}, `, elapsedSince(at), ` ago${message && `: ${message}`}`]
    : [];
  byId("seen").replaceChildren(...revision, `${number ? " · seen" : "Seen"} by ${fleet.node}`);
  renderSummary(fleet);
  renderPending(fleet);
  renderTopology(fleet);
  renderDetails(fleet);
}

initDetails();
initTimeline(async (at) => {
  selectedTime = at;
  document.body.classList.toggle("past", at !== null);
  byId("then").hidden = at === null;
  if (at === null) return renderFleet(liveFleet);
  const caveats = [
    liveFleet.services.length ? " Traffic history is not kept." : "",
    hasUncommittedEventsUntil(at) ? " Uncommitted events are not included." : "",
  ];
  byId("then-when").textContent = `This was the fleet at ${formatExactTime(at, liveFleet.now)}.${caveats.join("")}`;
  const response = await fetch(`/then?at=${Math.round(at)}`);
  // The slider may have moved during the request.
  if (selectedTime !== at || !response.ok) return;
  setTraffic(null);
  renderFleet({ ...(await response.json()), isPast: true });
});
setInterval(updateStaleness, 1000);
await login();
openStream();
