// Operates the page through its controls, and replaces it by what it has seen.
{
  const all = (selector) => [...document.querySelectorAll(selector)];
  const one = (selector) => document.querySelector(selector);
  const total = () => one("#total").textContent.split(" ")[0];
  const choose = (filters) => {
    one("#clear").click();
    for (const [id, value] of Object.entries(filters)) {
      one(`#${id}`).value = value;
      one(`#${id}`).dispatchEvent(new Event("change", { bubbles: true }));
    }
    return total();
  };
  const seen = {};
  try {
    seen.all = one("#total").textContent;
    seen.lanes = all("#lanes .row").map((row) => row.textContent);
    seen.notes = one("#notes").textContent;
    seen.warnings = [one("#warnings:not([hidden]) summary").textContent, one("#warnings [open] dd:nth-of-type(2)").textContent];
    seen.isSmall = all("*").length < 2000;
    const filters = { broker: "broker-b", stage: "Connect", certainty: "Unknown", topic: "orders", cause: "peer-silent" };
    for (const [id, value] of Object.entries(filters)) seen[id] = choose({ [id]: value });
    const { marginLeft, width } = all("#waterfall i")[6].style;
    seen.bar = [all("#waterfall .row")[6].textContent, marginLeft, width];
    seen.both = choose({ broker: "broker-b", cause: "peer-silent" });
    const markup = all("#broker option").at(-1).value;
    choose({ broker: markup });
    seen.markup = [one("summary span").textContent, one("[open] dl").textContent.includes(markup), all("img").length, document.title];
    choose({});
    all(".lane > div")[10].dispatchEvent(new MouseEvent("mousedown"));
    all(".lane > div")[19].dispatchEvent(new MouseEvent("mouseup"));
    seen.dragged = total();
    const started = performance.now();
    seen.reset = choose({});
    document.body.getBoundingClientRect();
    seen.drawMs = performance.now() - started;
    seen.requests = performance.getEntriesByType("resource").length + all("[src], [href]").length;
  } catch (error) {
    seen.error = error.stack;
  }
  const escape = (character) => `\\u00${character.charCodeAt(0).toString(16)}`;
  document.body.textContent = `\nseen ${JSON.stringify(seen).replace(/[<>&]/g, escape)}\n`;
}
