// Keeps a page up to date, and says whether it is. Pages and forms work without it.
"use strict";

const REFRESH_MS = 5000;
const RETRY_MS = 2000;
const ANSWER_TIMEOUT_MS = 20000;
// A page is no longer called live when a refresh takes this long.
const SLOW_MS = 5000;
const main = document.querySelector("main");
const status = document.getElementById("live");
const outage = document.getElementById("outage");
const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

// The server writes UTC, because only the browser knows the reader's time zone.
const MOMENT = /^(\d{4}-\d\d-\d\d)[ T](\d\d:\d\d)(:\d\d)?( UTC)?/;
const parseUtc = ([, day, minute, second = ":00"]) => new Date(`${day}T${minute}${second}Z`);

// Returns a date as YYYY-MM-DDTHH:MM:SS, in local time.
function localIso(date) {
  return new Date(date.getTime() - date.getTimezoneOffset() * 60000).toISOString().slice(0, 19);
}

function zoneName(date) {
  const parts = new Intl.DateTimeFormat([], { timeZoneName: "short" }).formatToParts(date);
  return parts.find(({ type }) => type === "timeZoneName").value;
}

// Converts only the times that the console has written, and none in names, errors or log lines.
function showLocalTimes(root) {
  for (const element of root.querySelectorAll(".moment, .moment + small, .timeline title, .search pre .muted")) {
    element.textContent = element.textContent.replace(MOMENT, (...match) => {
      const [, , , second, zone] = match;
      const date = parseUtc(match);
      const local = localIso(date).replace("T", " ").slice(0, second ? 19 : 16);
      return zone ? `${local} ${zoneName(date)}` : local;
    });
  }

  for (const tick of root.querySelectorAll("[data-at]")) {
    const local = localIso(parseUtc(tick.dataset.at.match(MOMENT)));
    const [day, clock] = [local.slice(5, 10), local.slice(11, 16)];
    if (tick.textContent.includes(":")) tick.textContent = clock;
    else tick.textContent = clock === "00:00" ? day : `${day} ${clock}`;
  }
  for (const zone of root.querySelectorAll("[data-zone]")) zone.textContent = zoneName(new Date());
}

// The reader types local times. The address keeps UTC, so that it means the same to a colleague.
function useLocalInput(input) {
  const given = input.value.match(MOMENT);
  if (given) input.value = localIso(parseUtc(given)).slice(0, 16);
  const label = input.labels[0].firstChild;
  label.textContent = label.textContent.replace("UTC", zoneName(new Date()));
  input.form.addEventListener("formdata", ({ formData }) => {
    if (input.value) formData.set(input.name, new Date(input.value).toISOString().slice(0, 16));
  });
}

// Changes only what differs, so that focus, selection and scroll positions stay.
function patch(old, fresh) {
  if (old.nodeType !== Node.ELEMENT_NODE) {
    if (old.nodeValue !== fresh.nodeValue) old.nodeValue = fresh.nodeValue;
    return;
  }
  if (old.dataset.logs) {
    old.dataset.logs = fresh.dataset.logs;
    return;
  }
  if (old.nodeName === "DETAILS") fresh.open = old.open;
  if (old.isEqualNode(fresh)) return;
  for (const { name } of [...old.attributes]) {
    if (!fresh.hasAttribute(name)) old.removeAttribute(name);
  }
  for (const { name, value } of fresh.attributes) {
    if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  const wanted = new Set([...fresh.children].map((child) => child.id));
  let next = old.firstChild;
  const drop = () => {
    const gone = next;
    next = next.nextSibling;
    gone.remove();
  };
  for (const child of [...fresh.childNodes]) {
    const known = child.id && document.getElementById(child.id);
    if (known && known.parentNode === old) {
      while (next && next !== known) drop();
    }
    while (next && next.id && !wanted.has(next.id)) drop();
    if (next && next.nodeName === child.nodeName && next.id === child.id) {
      patch(next, child);
      next = next.nextSibling;
    } else {
      old.insertBefore(child, next);
    }
  }
  while (next) drop();
}

let wake = () => {};
let isStale = false;
function changed() {
  isStale = true;
  wake();
}

// A browser has six connections for all tabs, so a hidden tab gives up its streams.
let changes = null;
function openStreams() {
  if (!document.hidden && (!changes || changes.readyState === EventSource.CLOSED)) {
    changes = Object.assign(new EventSource("/changes"), { onmessage: changed });
  }
  followLogs();
}

function closeStreams() {
  changes?.close();
  closeLogs();
}

const STATES = {
  live: ["good", "Live"],
  "no-quorum": ["warn", "No quorum"],
  waiting: ["warn", "Waiting"],
  unanswered: ["bad", "Reconnecting"],
  static: ["idle", "Not live"],
};

// When the page's data was read, or null if it has none.
let readAt = null;
function report(state, reason) {
  const [tone, text] = STATES[state];
  if (status.textContent !== text) status.textContent = text;
  status.className = tone;
  if (state === "live" || state === "no-quorum") readAt = new Date();
  if (state === "waiting") return;
  outage.hidden = !(reason && readAt);
  if (outage.hidden) return;
  const message = `${reason} This page shows the state at ${readAt.toLocaleTimeString()}.`;
  if (outage.textContent !== message) outage.textContent = message;
}

async function refresh() {
  const slow = setTimeout(() => outage.hidden && readAt && report("waiting"), SLOW_MS);
  let reason = "The console does not answer.";
  try {
    const answer = await fetch(location.href, { signal: AbortSignal.timeout(ANSWER_TIMEOUT_MS) });
    const page = new DOMParser().parseFromString(await answer.text(), "text/html");
    const fresh = page.querySelector("main");
    if (fresh && fresh.dataset.freshness !== "unanswered") {
      showLocalTimes(fresh);
      patch(main, fresh);
      return report(fresh.dataset.freshness);
    }
    reason = "No manager answers.";
  } catch {
    // The reason is reported below.
  } finally {
    clearTimeout(slow);
  }
  // A stream to a machine that has lost power never ends by itself.
  closeStreams();
  report("unanswered", reason);
}

async function follow() {
  report(main.dataset.freshness);
  while (main.dataset.freshness !== "static") {
    if (status.className !== "bad") openStreams();
    if (!isStale) await Promise.race([sleep(REFRESH_MS), new Promise((go) => (wake = go))]);
    isStale = false;
    if (document.hidden) continue;
    const start = performance.now();
    await refresh();
    const hasFailed = status.className === "bad";
    isStale ||= hasFailed;
    // A busy cluster must not spend its time on open pages.
    const pause = Math.min(REFRESH_MS, Math.max(300, 3 * (performance.now() - start)));
    await sleep(hasFailed ? RETRY_MS : pause);
  }
  closeStreams();
}

// Keeps a form's equivalent command in step with its inputs.
function showFlags(form) {
  const { replicas, name, to, allow_empty: allowEmpty } = form.elements;
  const quote = (word) => (/^[\w.-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`);
  form.querySelector("output").textContent = [
    replicas?.value,
    name?.value.trim() && ` --as ${quote(name.value.trim())}`,
    to?.value && ` --to ${quote(to.selectedOptions[0].text)}`,
    allowEmpty?.checked ? " --allow-empty" : "",
  ].join("");
}

document.addEventListener("visibilitychange", () => {
  if (!document.hidden) return changed();
  closeStreams();
  // Nothing is refreshed while the tab is hidden.
  if (status?.className === "good") report("waiting");
});
addEventListener("pagehide", closeStreams);
document.addEventListener("input", ({ target }) => target.form?.querySelector("output") && showFlags(target.form));
showLocalTimes(main);
document.querySelectorAll("input[type=datetime-local]").forEach(useLocalInput);
if (main.dataset.freshness !== "static") follow();
