// Connects the terminal to a shell in a task. shell.rs describes the messages.
"use strict";

(() => {
  const CHUNK_BYTES = 16384;
  const card = document.getElementById("shell");
  const status = card.querySelector("[role=status]");
  const again = card.querySelector("button");
  const terminal = new Terminal({
    cursorBlink: true,
    fontFamily: getComputedStyle(card).getPropertyValue("--mono"),
    fontSize: innerWidth < 600 ? 12 : 14,
    minimumContrastRatio: 4.5,
    scrollback: 5000,
    theme: { background: "#0b0e14", foreground: "#d9deea" },
    // A program in the task must not offer links that open beside the console.
    linkHandler: { activate() {} },
  });
  const fit = new FitAddon.FitAddon();
  let socket;

  function report(tone, text) {
    status.className = `badge ${tone}`;
    status.textContent = text;
  }

  function send(message) {
    if (socket?.readyState === WebSocket.OPEN) socket.send(message);
  }

  function sendBytes(bytes) {
    for (let start = 0; start < bytes.length; start += CHUNK_BYTES) {
      send(bytes.subarray(start, start + CHUNK_BYTES));
    }
  }

  const sendSize = () => send(JSON.stringify({ rows: terminal.rows, columns: terminal.cols }));

  function connect() {
    const size = `&rows=${terminal.rows}&columns=${terminal.cols}`;
    let ended = "the connection was lost";
    again.hidden = true;
    report("busy", "Connecting");
    socket = new WebSocket(location.origin.replace("http", "ws") + card.dataset.socket + size);
    socket.binaryType = "arraybuffer";
    socket.onopen = sendSize;
    socket.onmessage = ({ data }) => {
      if (typeof data === "string") return ({ ended } = JSON.parse(data));
      if (status.textContent !== "Connected") report("good", "Connected");
      terminal.write(new Uint8Array(data), () => send(JSON.stringify({ shown: data.byteLength })));
    };
    socket.onclose = () => {
      const tone = ended.startsWith("the shell exited") ? "idle" : "bad";
      report(tone, ended[0].toUpperCase() + ended.slice(1));
      again.hidden = false;
    };
    terminal.focus();
  }

  terminal.loadAddon(fit);
  terminal.open(document.getElementById("terminal"));
  fit.fit();
  terminal.onData((text) => sendBytes(new TextEncoder().encode(text)));
  terminal.onBinary((text) => sendBytes(Uint8Array.from(text, (one) => one.charCodeAt(0))));
  terminal.onResize(sendSize);
  new ResizeObserver(() => fit.fit()).observe(document.getElementById("terminal"));
  again.onclick = () => {
    terminal.reset();
    connect();
  };
  addEventListener("pagehide", () => socket.close());
  connect();
})();
