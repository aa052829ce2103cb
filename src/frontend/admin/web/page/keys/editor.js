// Dialogs that change keys. Each change is a compare-and-swap: it fails if somebody else has changed
// the key since the dialog was opened.

import { RequestError, directoryPath, keyPath } from "../lib/client.js";
import { printable } from "../lib/format.js";
import { html, useEffect, useRef, useState } from "../lib/ui.js";

/** Error codes of the keys API. */
const COMPARE_FAILED = 101;
const NODE_EXISTS = 105;
const DIRECTORY_NOT_EMPTY = 108;

const EXPLANATIONS = {
  [COMPARE_FAILED]: "Somebody else has changed this key in the meantime. Nothing was saved. Copy your text, and open the key again.",
  [NODE_EXISTS]: "This key exists already. Nothing was saved.",
  [DIRECTORY_NOT_EMPTY]: "The directory is not empty. Delete its keys first.",
};

/** Changes `node`, or creates a key below `path`. */
export function EditDialog({ browser, node, path, onClose }) {
  const [opened] = useState(node);
  const [key, setKey] = useState(opened?.key ?? path);
  const [value, setValue] = useState(opened?.value ?? "");
  const [ttl, setTtl] = useState(() => remainingSeconds(opened));
  const save = () => {
    // The text area removes the carriage returns of a value.
    const text = opened?.value.includes("\r\n") ? value.replace(/\r?\n/g, "\r\n") : value;
    return browser.change("PUT", keyPath(key), { value: text, ttl, ...conditionFor(opened) });
  };
  const isChanged = opened && node && node.value !== opened.value;
  return html`<${Dialog} title=${opened ? `Edit ${opened.key}` : "New key"} action="Save" run=${save} onClose=${onClose}>
    ${isChanged && html`<p class="message warning" role="status">Somebody else has just changed this key. Saving will fail.</p>`}
    ${!opened && html`<label>Key <input required value=${key} onInput=${(event) => setKey(event.target.value)} /></label>`}
    <label>Value <textarea rows="12" spellcheck=${false} value=${value} onInput=${(event) => setValue(event.target.value)}></textarea></label>
    <label>Time to live, in seconds <small>(empty: does not expire)</small>
      <input type="number" min="1" value=${ttl} onInput=${(event) => setTtl(event.target.value)} /></label>
  <//>`;
}

export function DeleteDialog({ browser, node, onClose }) {
  const [opened] = useState(node);
  const remove = async () => {
    if (opened.isDir) return browser.change("DELETE", `${directoryPath(opened.key)}?dir=true`);
    const { json } = await browser.client.get(keyPath(opened.key));
    if (json.node.value !== opened.value) throw new RequestError("", 412, { errorCode: COMPARE_FAILED });
    return browser.change("DELETE", `${keyPath(opened.key)}?prevIndex=${json.node.modifiedIndex}`);
  };
  return html`<${Dialog} title="Delete ${opened.key}?" action="Delete" run=${remove} onClose=${onClose}>
    <p>${opened.isDir ? "Only an empty directory is deleted." : "Everybody who watches this key will notice."}</p>
  <//>`;
}

/** A dialog that closes when `run` has succeeded. */
function Dialog({ title, action, run, onClose, children }) {
  const element = useRef();
  const [error, setError] = useState(null);
  const [isRunning, setRunning] = useState(false);
  useEffect(() => {
    const dialog = element.current;
    dialog.showModal();
    return () => dialog.close(); // returns the focus to the button that opened the dialog
  }, []);
  const submit = async (event) => {
    event.preventDefault();
    setRunning(true);
    try {
      await run();
      onClose();
    } catch (failure) {
      setError(failure);
      setRunning(false);
    }
  };
  return html`<dialog ref=${element} onClose=${onClose} aria-labelledby="dialog-title">
    <form onSubmit=${submit}>
      <h2 id="dialog-title">${printable(title)}</h2>
      ${children}
      ${error && html`<p class="message bad" role="alert">${explain(error)}</p>`}
      <div class="actions">
        <button type="submit" class="primary" disabled=${isRunning}>${action}</button>
        <button type="button" onClick=${onClose}>Cancel</button>
      </div>
    </form>
  </dialog>`;
}

function explain(error) {
  if (error.status === 0) return `${error.message}. The change may have been saved. Close this dialog, and look at the key.`;
  return EXPLANATIONS[error.code] ?? error.message;
}

/**
 * The condition under which a value is replaced. It compares values, because a service that refreshes
 * the TTL of a key changes its index. An empty value cannot be compared.
 */
function conditionFor(opened) {
  if (!opened) return { prevExist: "false" };
  return opened.value === "" ? { prevIndex: opened.modifiedIndex } : { prevValue: opened.value };
}

/** The time to live of a key when its dialog opens, so that saving does not make it permanent. */
function remainingSeconds(node) {
  return node?.expiresAt ? Math.max(1, Math.round((node.expiresAt - Date.now()) / 1000)) : "";
}
