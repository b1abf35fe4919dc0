// Entry point of the web UI: logs in, subscribes to the event stream, and renders the fleet's status.
import { setTraffic, renderTopology } from "./flow.js";
import { clearEvents, initTimeline, addEvents, setCurrentTime } from "./time.js";
import { formatAge, pluralize, formatExactTime, element } from "./words.js";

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
    if (selectedTime === null) setTraffic(traffic);
    updateStaleness();
  });
  on("past", ({ events, since, all: isFullHistory }) => {
    if (isFullHistory) clearEvents();
    addEvents(events, since);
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
    setHeadline("", "Not logged in.", "");
    byId("seen").textContent = "";
  }
  setTimeout(openStream, isLoggedOut ? 30000 : 2000);
}

function setHeadline(firstClass, first, second, secondClass = firstClass) {
  const text = `${first} ${second}`.trim(),
    headline = byId("word");
  if (headline.textContent !== text)
    headline.replaceChildren(
      element("span", { class: firstClass }, first),
      " ",
      element("b", { class: secondClass }, second),
    );
  document.title = `${liveFleet?.fleet ?? "lvsmesh"}: ${text}`;
  byId("icon").href = `/${secondClass || firstClass || "unknown"}.svg`;
}

function updateStaleness() {
  const isStale = liveFleet !== null && Date.now() - lastMessageAt > STALE_AFTER_MS;
  if (isStale === document.body.classList.contains("silent")) return;
  document.body.classList.toggle("silent", isStale);
  if (isStale)
    setHeadline(
      "",
      `No data from ${liveFleet.node} since ${formatExactTime(lastMessageAt, Date.now())}.`,
      "Reconnecting.",
    );
  else if (selectedTime === null) renderFleet(liveFleet);
}

function renderFleet(fleet) {
  document.body.classList.remove("waiting");
  byId("login").hidden = true;
  byId("flow").hidden = byId("wrong").hidden = false;
  byId("fleet").textContent = fleet.fleet;
  const isPast = selectedTime !== null,
    warnings = fleet.concerns.filter(({ weight }) => weight !== "note");
  const hasOutage = warnings.some(({ weight }) => weight === "outage");
  const [down, unknown] = ["down", "unknown"].map(
    (expected) => fleet.services.filter(({ verdict }) => verdict === expected).length,
  );
  const failingGroups = fleet.vips.filter(({ failing }) => failing).length;
  const usesSorryPool = fleet.services.some(({ stands_in }) => stands_in);
  const hasNoHolder = fleet.vips.length > 0 && fleet.vips.every(({ holder, routes }) => !holder && !routes);
  const summary =
    !fleet.vips.length && !fleet.services.length
      ? "No services yet."
      : hasNoHolder || (down > 0 && !usesSorryPool && down === fleet.services.length)
        ? isPast
          ? "All services were down."
          : "All services are down."
        : down
          ? `${down} of ${pluralize(fleet.services.length, "service", "services")} ${isPast ? "was" : "is"} down.`
          : unknown
            ? `${unknown} of ${pluralize(fleet.services.length, "service", "services")} may be down.`
            : failingGroups
              ? `${failingGroups} of ${pluralize(fleet.vips.length, "VIP group", "VIP groups")} may be down.`
              : isPast
                ? "Was serving."
                : "Serving.";
  const warningSummary = warnings.length ? `${pluralize(warnings.length, "warning", "warnings")}.` : "No warnings.";
  setHeadline(
    hasOutage || unknown || failingGroups ? "bad" : "good",
    summary,
    warningSummary,
    hasOutage ? "bad" : warnings.length ? "odd" : "",
  );
  const { number, author, at, message } = fleet.revision;
  byId("seen").textContent = number
    ? `Revision ${number} by ${author}, ${formatAge(at, fleet.now)}${message ? `: ${message}` : ""} · seen by ${fleet.node}`
    : `Seen by ${fleet.node}`;
  byId("concerns").replaceChildren(
    ...warnings.map(({ weight, what, command }) =>
      element("li", { class: weight }, element("span", {}, what), command ? element("code", {}, command) : ""),
    ),
  );
  const notes = fleet.concerns.filter(({ weight }) => weight === "note");
  byId("notes").hidden = !notes.length;
  byId("notes").querySelector("summary").textContent = `${pluralize(notes.length, "thing", "things")} good to know`;
  byId("notes")
    .querySelector("ul")
    .replaceChildren(...notes.map(({ what, command }) => element("li", {}, `${what} `, element("code", {}, command))));
  renderTopology(fleet);
}

initTimeline(async (at) => {
  selectedTime = at;
  document.body.classList.toggle("past", at !== null);
  byId("then").hidden = at === null;
  if (at === null) return renderFleet(liveFleet);
  byId("then-when").textContent =
    `This was the fleet at ${formatExactTime(at, liveFleet.now)}. Traffic history is not kept.`;
  const response = await fetch(`/then?at=${Math.round(at)}`);
  // The slider may have moved during the request.
  if (selectedTime !== at || !response.ok) return;
  setTraffic(null);
  renderFleet(await response.json());
});
setInterval(updateStaleness, 1000);
await login();
openStream();
