// The modal dialog that confirms every action.

import { Unreachable } from "./api.js";
import { html, render } from "./dom.js";

/**
 * @typedef {object} Field
 * @property {string} name
 * @property {string} label
 * @property {string} [hint]
 * @property {string} [value] The initial value.
 * @property {[string, string][]} [options] Values and labels. They make the field a drop-down list.
 * @property {import("./dom.js").Attributes} [attributes]
 */

/**
 * @typedef {object} Dialog
 * @property {string} title
 * @property {string} text The consequences of confirming.
 * @property {string} [report] Preformatted text from the node.
 * @property {Field[]} [fields]
 * @property {string} confirm The label of the confirming button.
 * @property {boolean} [dangerous]
 * @property {(values: Record<string, string>) => Promise<string | Dialog>} run Returns the result, or the next step.
 */

/**
 * @param {Field} field
 * @returns {HTMLElement}
 */
function input({ name, label, hint, value, options, attributes }) {
  const choices = options?.map(([key, text]) => html("option", { value: key, selected: key === value }, text));
  const control = choices
    ? html("select", { name }, ...choices)
    : html("input", { name, value, autocomplete: "off", spellcheck: "false", ...attributes });
  return html("label", {}, label, control, hint && html("small", {}, hint));
}

/**
 * Shows a dialog until its action succeeds or the user cancels. A failure is shown in the dialog.
 * @param {Dialog} dialog
 * @returns {Promise<string | null>} The result, or null if the user cancelled.
 */
export function ask({ title, text, report, fields = [], confirm, dangerous, run }) {
  const failure = html("p", { class: "banner error", role: "alert" });
  // Without fields, the Enter key must not confirm by accident.
  const cancel = html("button", { type: "button", autofocus: fields.length === 0 }, "Cancel");
  const submit = html("button", { type: "submit", class: `primary ${dangerous ? "error" : "accent"}` }, confirm);
  const form = html(
    "form",
    {},
    html("h2", { id: "dialog-title" }, title),
    html("p", {}, text),
    report && html("pre", {}, report),
    ...fields.map(input),
    failure,
    html("div", { class: "buttons" }, cancel, submit),
  );
  const dialog = html("dialog", { "aria-labelledby": "dialog-title" }, form);
  document.body.append(dialog);
  dialog.showModal();

  return new Promise((resolve) => {
    /** @param {string | Dialog | null} result */
    const finish = (result) => {
      dialog.close();
      dialog.remove();
      resolve(result !== null && typeof result === "object" ? ask(result) : result);
    };
    cancel.addEventListener("click", () => finish(null));
    dialog.addEventListener("cancel", (event) => {
      // A command that was sent cannot be taken back, so the dialog waits for its result.
      event.preventDefault();
      if (!cancel.disabled) finish(null);
    });
    form.addEventListener("submit", async (event) => {
      event.preventDefault();
      const values = [...new FormData(form)].map(([name, value]) => [name, String(value).trim()]);
      submit.disabled = cancel.disabled = true;
      render(submit, "Working…");
      render(failure);
      try {
        finish(await run(Object.fromEntries(values)));
      } catch (error) {
        submit.disabled = cancel.disabled = false;
        render(submit, confirm);
        const doubt = error instanceof Unreachable && " The action may have taken effect; watch the timeline.";
        render(failure, error instanceof Error ? error.message : String(error), doubt);
        if (!dialog.open) dialog.showModal();
      }
    });
  });
}
