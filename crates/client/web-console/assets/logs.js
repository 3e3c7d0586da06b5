// Shows live logs, with a search, a pause and a download. console.js calls followLogs.
"use strict";

const LOG_LINES_MAX = 2000;
const SEARCH_DELAY_MS = 400;

// The stream names a task that began after it by its service, so prefer the name on the page.
function taskName(id, fallback) {
  const link = document.querySelector(`:is(td, .tiles) a[href="/task?id=${CSS.escape(id)}"]`);
  return link ? link.textContent : (fallback ?? id.slice(0, 12));
}

function span(className, ...children) {
  const element = Object.assign(document.createElement("span"), { className });
  element.append(...children);
  return element;
}

// Returns the pieces of a text, with each match of the search in a mark.
function highlight(text, search) {
  if (!search) return [text];
  const pattern = new RegExp(`(${search.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&")})`, "i");
  const mark = (textContent) => Object.assign(document.createElement("mark"), { textContent });
  return text.split(pattern).map((piece, index) => (index % 2 ? mark(piece) : piece));
}

class LogView {
  constructor(card) {
    this.card = card;
    this.pre = card.querySelector("pre");
    this.status = card.querySelector("[role=status]");
    this.search = "";
    // The lines that have arrived during a pause, or null.
    this.held = null;
    const input = card.querySelector("input");
    input.oninput = () => {
      clearTimeout(this.timer);
      this.timer = setTimeout(() => this.find(input.value), SEARCH_DELAY_MS);
    };
    this.pause = card.querySelector("[name=pause]");
    this.pause.onclick = () => this.setPaused(!this.held);
    card.querySelector("[name=download]").onclick = () => this.download();
  }

  // Opens the stream, unless it is open or the tab is hidden.
  follow() {
    const address = `${this.card.dataset.logs}&search=${encodeURIComponent(this.search)}`;
    const isOpen = this.source && this.source.readyState !== EventSource.CLOSED;
    if (document.hidden || (isOpen && address === this.address)) return;
    this.close();
    this.address = address;
    this.source = new EventSource(address);
    this.source.onopen = () => {
      this.status.textContent = "";
      // Each stream begins with the past lines again.
      this.isRestarted = true;
      if (this.held) this.held = [];
      else this.clear();
    };
    this.source.onerror = () => (this.status.textContent = "Not connected");
    this.source.onmessage = ({ data }) => this.receive(JSON.parse(data));
    this.source.addEventListener("problem", ({ data }) =>
      this.receive({ time: new Date().toISOString(), error: true, text: JSON.parse(data) }),
    );
  }

  close() {
    this.source?.close();
  }

  clear() {
    this.isRestarted = false;
    this.pre.replaceChildren();
    this.pre.dataset.empty = this.search ? "No line matches." : "No output yet.";
  }

  find(search) {
    this.search = search;
    this.setPaused(false);
    this.follow();
  }

  setPaused(isPaused) {
    const held = this.held ?? [];
    this.held = isPaused ? [] : null;
    this.pause.textContent = isPaused ? "Resume" : "Pause";
    if (isPaused) return;
    if (this.isRestarted) this.clear();
    held.forEach((line) => this.show(line));
  }

  receive(line) {
    if (!this.held) this.show(line);
    else if (this.held.push(line) > LOG_LINES_MAX) this.held.shift();
  }

  show({ time, task, name, error, text }) {
    const pre = this.pre;
    this.keepAtEnd();
    const isNamed = task && !this.address.startsWith("/logs/task");
    const origin = isNamed ? `${taskName(task, name)}  ` : "";
    const date = new Date(time);
    const isToday = date.toDateString() === new Date().toDateString();
    const day = isToday ? "" : `${date.toLocaleDateString()} `;
    const clock = date.toLocaleTimeString([], { hourCycle: "h23" });
    const line = document.createElement("div");
    Object.assign(line, { time, plain: `${time} ${origin}${text}\n` });
    line.append(
      span("muted", `${day}${clock}  ${origin}`),
      span(error ? "stderr" : "", ...highlight(text, this.search)),
    );
    // The past lines of several tasks arrive task by task.
    let before = pre.lastChild;
    while (before && before.time > time) before = before.previousSibling;
    pre.insertBefore(line, before ? before.nextSibling : pre.firstChild);
    if (pre.childNodes.length > LOG_LINES_MAX) pre.firstChild.remove();
  }

  // Scrolls to the new end before the next frame, unless the user has scrolled up.
  keepAtEnd() {
    if (this.isScrolling) return;
    const pre = this.pre;
    const isAtEnd = pre.scrollHeight - pre.scrollTop - pre.clientHeight < 40;
    this.isScrolling = true;
    requestAnimationFrame(() => {
      this.isScrolling = false;
      if (isAtEnd) pre.scrollTop = pre.scrollHeight;
    });
  }

  download() {
    const lines = [...this.pre.children].map((line) => line.plain);
    const href = URL.createObjectURL(new Blob(lines, { type: "text/plain" }));
    const download = `${document.querySelector("h1").textContent}.log`;
    Object.assign(document.createElement("a"), { href, download }).click();
    setTimeout(() => URL.revokeObjectURL(href), 60000);
  }
}

let logView = null;

// Follows the logs of the page, which a refresh may have added or removed.
function followLogs() {
  const card = document.getElementById("logs");
  if (logView?.card !== card) {
    logView?.close();
    logView = card && new LogView(card);
  }
  logView?.follow();
}

function closeLogs() {
  logView?.close();
}
