// Entry point of the web UI: logs in, subscribes to the event stream, and renders the fleet's status.
import { closeDetails, initDetails, renderDetails } from "./details.js";
import { setTraffic, renderTopology } from "./flow.js";
import { renderDisconnected, renderSummary } from "./summary.js";
import { clearEvents, initTimeline, addEvents, hasUncommittedEventsUntil, setCurrentTime } from "./time.js";
import { elapsedSince, formatExactTime, setClock } from "./words.js";

const STALE_AFTER_MS = 8000; // The agent sends a message every two seconds.

const byId = (id) => document.getElementById(id);
let liveFleet = null; // The latest state, also while a past time is shown.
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
    if (selectedTime === null) renderFleet(fleet);
  });
  on("traffic", (traffic) => {
    setCurrentTime(traffic.now);
    if (liveFleet) liveFleet.now = traffic.now;
    if (selectedTime === null) {
      setClock(traffic.now);
      setTraffic(traffic);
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
    renderDisconnected("Not logged in.");
    byId("seen").textContent = "";
  }
  setTimeout(openStream, isLoggedOut ? 30000 : 2000);
}

function updateStaleness() {
  const isStale = liveFleet !== null && Date.now() - lastMessageAt > STALE_AFTER_MS;
  if (isStale === document.body.classList.contains("silent")) return;
  document.body.classList.toggle("silent", isStale);
  if (isStale)
    renderDisconnected(
      `No data from ${liveFleet.node} since ${formatExactTime(lastMessageAt, Date.now())}. Reconnecting.`,
    );
  else if (selectedTime === null) renderFleet(liveFleet);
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
