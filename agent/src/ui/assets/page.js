// Entry point of the web UI: logs in, subscribes to the event stream, and renders the fleet's status.
//
// Handlers only change the variables below. `render` derives the whole page from them, so the order of clicks and
// messages cannot leave anything behind.
import { closeDetails, initDetails, renderDetails, setDetailsTraffic } from "./details.js";
import { setTraffic, renderTopology } from "./flow.js";
import { renderOtherWebUis, renderPending, renderSummary, renderUnknownState } from "./summary.js";
import { addEvents, initTimeline, resetTimeline, selectTimeOnTimeline, setCurrentTime } from "./time.js";
import { REQUEST_TIMEOUT_MS, dayNumber, elapsedSince, formatExactTime, setClock, setText } from "./words.js";

const STALE_AFTER_MS = 8000; // The agent sends a message every two seconds.
const GIVE_UP_AFTER_MS = 15000; // A machine that loses power does not close its connections.
const RETRY_AFTER_MS = 2000;
const MAX_OTHER_WEB_UIS = 5;

const byId = (id) => document.getElementById(id);
// Each build of the agent serves its stream at a path of its own, so a page never gets data that it could misread.
const streamPath = () => document.documentElement.dataset.stream;
const webUis = new Map(); // URLs by node name. An unreachable node reports none, but may be the one that survives.
let liveFleet = null; // The latest state, also while a past time is shown.
let past = null; // The selected time `at` and its `request`, then also its `fleet` or an `error`.
let timeBeforeReload = history.state?.at ?? null;
let renderedDays = "";
let isLoggedOut = false,
  isStale = false,
  lastMessageAt = 0,
  stream = null,
  reconnectAt = 0;

// The token is in the URL fragment, which is not sent to servers, so a link preview cannot consume it.
async function loginAndConnect() {
  const token = location.hash.slice(1);
  if (token) {
    history.replaceState(null, "", "/");
    try {
      const response = await fetch("/login", { method: "POST", body: token });
      byId("refused").textContent = await response.text();
    } catch {
      byId("refused").textContent = "The node did not answer. Open the link again.";
    }
  }
  openStream();
}

function openStream() {
  stream?.close();
  stream = new EventSource(streamPath());
  reconnectAt = Date.now() + GIVE_UP_AFTER_MS;
  const on = (name, handle) =>
    stream.addEventListener(name, (event) => {
      reconnectAt = Date.now() + GIVE_UP_AFTER_MS;
      try {
        handle(JSON.parse(event.data));
        lastMessageAt = Date.now();
      } catch (error) {
        // Later messages build on this one, so the page has no data until a new stream sends everything again.
        reportError(error);
        stream.close();
        setStale(true);
      }
    });
  let known = new Map();
  on("fleet", (fleet) => {
    const affectsPage = past === null || isStale;
    // In place of a service that has not changed since the stream's previous message, the agent sends its name.
    fleet.services = fleet.services.map((service) => (typeof service === "string" ? known.get(service) : service));
    known = new Map(fleet.services.map((service) => [service.name, service]));
    for (const { name, reachable, web_ui: url } of fleet.nodes) if (reachable) webUis.set(name, url);
    liveFleet = fleet;
    isLoggedOut = isStale = false;
    setCurrentTime(fleet.now);
    if (timeBeforeReload !== null) selectTimeOnTimeline(timeBeforeReload);
    else if (affectsPage) render();
  });
  on("traffic", (traffic) => {
    liveFleet.now = traffic.now;
    setCurrentTime(traffic.now);
    setStale(false);
    if (past !== null) return;
    setClock(traffic.now);
    showTraffic(traffic);
  });
  on("past", addEvents);
  stream.addEventListener("error", handleStreamError);
}

const tryFetch = (path) => fetch(path, { signal: AbortSignal.timeout(REQUEST_TIMEOUT_MS) }).catch(() => null);

// Whether the node now serves the page of another build, as after an upgrade.
async function isOutdated() {
  const response = await tryFetch("/");
  const html = response?.ok ? await response.text().catch(() => null) : null;
  return html !== null && !html.includes(streamPath());
}

// EventSource does not expose the HTTP status, so separate requests find out why the stream has failed.
async function handleStreamError({ target: failedStream }) {
  failedStream.close();
  reconnectAt = Date.now() + GIVE_UP_AFTER_MS;
  setStale(true);
  const [response, needsReload] = await Promise.all([tryFetch("/who"), isOutdated()]);
  if (needsReload) {
    location.reload();
    return;
  }
  if (stream !== failedStream) return;
  if (response?.status !== 401) {
    reconnectAt = Date.now() + RETRY_AFTER_MS;
    return;
  }
  isLoggedOut = true;
  liveFleet = past = null;
  resetTimeline();
  closeDetails();
  render();
}

// Times of the current day are shown without a date. The notice about missing data goes by the browser's clock.
const currentDays = () => `${dayNumber(liveFleet?.now ?? 0)} ${dayNumber(Date.now())}`;

function onEverySecond() {
  if (Date.now() - lastMessageAt > STALE_AFTER_MS) setStale(true);
  if (Date.now() >= reconnectAt) openStream();
  if (currentDays() !== renderedDays) render();
}

function setStale(value) {
  if (isStale === value) return;
  isStale = value;
  render();
}

// Shows the fleet at the time `at`, or the present if that is null.
async function selectTime(at) {
  past?.request.abort();
  const selection = at === null ? null : { at, request: new AbortController() };
  past = selection;
  timeBeforeReload = null;
  render();
  if (selection === null) {
    history.replaceState(null, "");
    return;
  }
  try {
    const signal = AbortSignal.any([selection.request.signal, AbortSignal.timeout(REQUEST_TIMEOUT_MS)]);
    const response = await fetch(`/then?at=${Math.round(at)}`, { signal });
    if (response.ok) selection.fleet = { ...(await response.json()), isPast: true };
    else selection.error = (await response.text()) || `The node answered with status ${response.status}.`;
  } catch {
    selection.error = "The node did not answer.";
  }
  if (past !== selection) return;
  render();
  history.replaceState({ at }, "");
}

function showTraffic(traffic) {
  setTraffic(traffic);
  setDetailsTraffic(traffic);
}

function render() {
  const fleet = past ? past.fleet : liveFleet;
  renderedDays = currentDays();
  const staleNotice =
    isStale && liveFleet
      ? `No data from ${liveFleet.node} since ${formatExactTime(lastMessageAt, Date.now())}. Reconnecting.`
      : "";
  document.body.classList.toggle("silent", staleNotice !== "");
  document.body.classList.toggle("past", past !== null);
  document.body.classList.toggle("waiting", liveFleet === null);
  document.body.classList.toggle("without-fleet", !fleet);
  byId("login").hidden = !isLoggedOut;
  byId("fleet").textContent = liveFleet?.fleet ?? "lvsmesh";
  for (const notice of document.querySelectorAll(".stale")) setText(notice, staleNotice);
  // A node that is cut off from the others may know less than they do.
  const isCutOff = past === null && liveFleet?.quorum === false && liveFleet.summary?.state === "unknown";
  renderOtherWebUis(staleNotice || isCutOff ? otherWebUis() : []);
  renderSelectedTime();
  try {
    if (past || isStale) showTraffic(null);
    if (fleet) renderFleet(fleet);
  } catch (error) {
    // The parts that were not rendered still show an earlier state.
    reportError(error);
    document.body.classList.add("without-fleet");
    closeDetails();
    renderUnknownState("This page cannot show the fleet. Use lvsctl status.");
  }
  if (isLoggedOut) renderUnknownState("Not logged in.");
  else if (staleNotice) renderUnknownState(`No data from ${liveFleet.node}.`);
  else if (!fleet) renderUnknownState(past ? "State unknown." : "Connecting …");
}

function renderSelectedTime() {
  byId("then").hidden = past === null;
  if (past === null) return;
  const time = formatExactTime(past.at, liveFleet.now);
  byId("retry").hidden = !past.error;
  if (past.fleet) setText(byId("then-when"), `This was the fleet at ${time}.`);
  else if (past.error) setText(byId("then-when"), `Cannot show the fleet at ${time}. ${past.error}`);
  else setText(byId("then-when"), `Loading the fleet at ${time} …`);
}

// Returns [name, URL] of other nodes with a web UI, directors first.
function otherWebUis() {
  const nodes = liveFleet.nodes.filter(({ name }) => name !== liveFleet.node && webUis.get(name));
  nodes.sort((a, b) => b.director - a.director);
  return nodes.slice(0, MAX_OTHER_WEB_UIS).map(({ name }) => [name, webUis.get(name)]);
}

function renderFleet(fleet) {
  setClock(fleet.now);
  const { number, author, at, message } = fleet.revision;
  const age = fleet.isPast ? "earlier" : "ago";
  const revision = number
    ? [`Revision ${number} by ${author}, `, elapsedSince(at), ` ${age}${message && `: ${message}`}`]
    : [];
  byId("seen").replaceChildren(...revision, `${number ? " · seen" : "Seen"} by ${fleet.node}`);
  renderSummary(fleet);
  renderPending(fleet);
  renderTopology(fleet);
  renderDetails(fleet);
}

initDetails();
initTimeline(selectTime);
byId("retry").addEventListener("click", () => selectTime(past.at));
byId("to-top").addEventListener("click", () => scrollTo(0, 0));
// Opening a login link in this tab changes only the fragment, so the page is not loaded again.
addEventListener("hashchange", loginAndConnect);
render();
await loginAndConnect();
setInterval(onEverySecond, 1000);
