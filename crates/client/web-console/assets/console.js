// Keeps a page up to date, and shows live logs. Pages and forms work without it.
"use strict";

const REFRESH_MS = 5000;
const LOG_LINES_MAX = 2000;
const main = document.querySelector("main");
const status = document.getElementById("live");
const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

// Changes only what differs, so that focus, selection and scroll positions stay.
function patch(old, fresh) {
  if (old.nodeType !== Node.ELEMENT_NODE) {
    if (old.nodeValue !== fresh.nodeValue) old.nodeValue = fresh.nodeValue;
    return;
  }
  if (old.dataset.logs || old.isEqualNode(fresh)) return;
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

// A browser has six connections for all tabs, so a hidden tab gives up its streams.
const streams = new Map();
function stream(address, listen) {
  const source = streams.get(address);
  if (document.hidden || (source && source.readyState !== EventSource.CLOSED)) return;
  streams.set(address, new EventSource(address));
  listen(streams.get(address));
}

function showLogs(source) {
  const pre = document.querySelector("#logs pre");
  const isOfService = source.url.includes("/logs/service");
  const span = (className, textContent) =>
    Object.assign(document.createElement("span"), { className, textContent });
  let isScrolling = false;
  const add = (time, ...parts) => {
    if (!isScrolling) {
      const isAtEnd = pre.scrollHeight - pre.scrollTop - pre.clientHeight < 40;
      isScrolling = true;
      requestAnimationFrame(() => {
        isScrolling = false;
        if (isAtEnd) pre.scrollTop = pre.scrollHeight;
      });
    }
    const line = Object.assign(document.createElement("div"), { time });
    line.append(...parts);
    // The past lines of several tasks arrive task by task.
    let before = pre.lastChild;
    while (before && before.time > time) before = before.previousSibling;
    pre.insertBefore(line, before ? before.nextSibling : pre.firstChild);
    if (pre.childNodes.length > LOG_LINES_MAX) pre.firstChild.remove();
  };
  source.onopen = () => pre.replaceChildren();
  source.onmessage = ({ data }) => {
    const { time, task, error, text } = JSON.parse(data);
    const name = document.querySelector(`td a[href="/task?id=${CSS.escape(task)}"]`);
    const origin = isOfService ? `${name ? name.textContent : task.slice(0, 12)}  ` : "";
    const clock = new Date(time).toLocaleTimeString([], { hourCycle: "h23" });
    add(time, span("muted", `${clock}  ${origin}`), span(error ? "stderr" : "", text));
  };
  source.addEventListener("problem", ({ data }) =>
    add(new Date().toISOString(), span("stderr", JSON.parse(data))),
  );
}

let wake = () => {};
let isStale = false;
function changed() {
  isStale = true;
  wake();
}

function report(isLive) {
  const text = isLive ? "Live" : "Disconnected";
  if (status.textContent !== text) status.textContent = text;
  status.className = isLive ? "good" : "bad";
}

async function refresh() {
  try {
    const answer = await fetch(location.href, { signal: AbortSignal.timeout(30000) });
    const page = new DOMParser().parseFromString(await answer.text(), "text/html");
    patch(main, page.querySelector("main"));
    report(answer.status !== 503 && answer.status !== 403);
  } catch {
    report(false);
  }
}

async function follow() {
  report(true);
  for (;;) {
    stream("/changes", (source) => (source.onmessage = changed));
    const logs = document.getElementById("logs");
    if (logs) stream(logs.dataset.logs, showLogs);
    if (!isStale) await Promise.race([sleep(REFRESH_MS), new Promise((go) => (wake = go))]);
    isStale = false;
    if (document.hidden) continue;
    const start = performance.now();
    await refresh();
    // A busy cluster must not spend its time on open pages.
    await sleep(Math.max(300, 3 * (performance.now() - start)));
  }
}

function closeStreams() {
  streams.forEach((source) => source.close());
}
document.addEventListener("visibilitychange", () => (document.hidden ? closeStreams() : changed()));
addEventListener("pagehide", closeStreams);
document.addEventListener("input", ({ target }) => {
  if (target.name === "replicas") target.form.querySelector("output").textContent = target.value;
});
if (main.hasAttribute("data-live")) follow();
