// Refreshes the elements marked data-live. It polls, because that works through any ingress and with any node.
"use strict";
const stale = document.getElementById("stale");

async function refresh() {
  const response = await fetch(location.origin + location.pathname + location.search, { signal: AbortSignal.timeout(10000) });
  const next = new DOMParser().parseFromString(await response.text(), "text/html");
  for (const part of document.querySelectorAll("[data-live]")) {
    const fresh = next.getElementById(part.id);
    if (!fresh) throw new Error(`the response is no console page: status ${response.status}`);
    if (fresh.isEqualNode(part)) continue;
    const focused = part.contains(document.activeElement) && document.activeElement.getAttribute("href");
    part.replaceWith(fresh);
    [...fresh.querySelectorAll("a")].find((a) => a.getAttribute("href") === focused)?.focus({ preventScroll: true });
  }
  document.title = next.title;
}

async function poll() {
  // Rows must not move under a selection, or under a pointer that is about to click.
  if (!document.hidden && getSelection().isCollapsed && !document.querySelector("td a.button:hover")) {
    stale.hidden = await refresh().then(() => true, () => false);
  }
  setTimeout(poll, 5000);
}
setTimeout(poll, 5000);
