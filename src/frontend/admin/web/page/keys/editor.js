// Dialogs that change keys. `save.js` makes the changes.

import { cleanKey } from "../lib/client.js";
import { printable } from "../lib/format.js";
import { html, useEffect, useLayoutEffect, useMemo, useRef, useState } from "../lib/ui.js";
import { withLineEnds } from "./line_ends.js";
import { Conflict, Editor } from "./save.js";
import { kindOf } from "./value.js";

/** An error code of the keys API. */
const DIRECTORY_NOT_EMPTY = 108;

/** `path` is the beginning of the key. */
export function CreateDialog({ monitor, path, onClose }) {
  const create = (form, progress) => {
    // The field drops the line ends of a key.
    const key = cleanKey(form.key.value === path.replace(/[\r\n]/g, "") ? path : form.key.value);
    if (key === "") throw new Error("Type the name of the key, such as /app/config.");
    return new Editor(monitor, key).create(form.value.value, ttlOf(form), progress);
  };
  return html`<${Dialog} title="New key" action="Save" run=${create} onClose=${onClose}>
    <label>Key <input name="key" required defaultValue=${path} autocomplete="off" spellcheck=${false} /></label>
    <${Fields} />
  <//>`;
}

/** Reads the key with a quorum first. `node` is what the page shows of it, which follows other clients. */
export function EditDialog({ monitor, name, node, onClose }) {
  const editor = useMemo(() => new Editor(monitor, name), []);
  const [{ opened, error }, setRead] = useState({});
  useEffect(() => {
    editor.read().then(checkEditable).then((opened) => setRead({ opened }), (error) => setRead({ error }));
  }, []);
  const save = async (form, progress) => {
    const value = withLineEnds(opened.node.value, form.value.value);
    // The field shows what was left when the dialog opened. So typing the same number is a change.
    const isTyped = form.ttl?.dataset.isTyped && (form.ttl.value || form.ttl.defaultValue);
    const ttl = isTyped ? ttlOf(form) : null;
    if (value !== opened.node.value || ttl !== null) await editor.update(opened, value, ttl, progress);
  };
  const isChanged = opened && node?.modifiedIndex > opened.node.modifiedIndex && node.value !== opened.node.value;
  return html`<${Dialog} title="Edit ${name}" action="Save" run=${opened && save} onClose=${onClose}
      warning=${isChanged && "Somebody else has just changed this key. Saving will fail."}>
    ${error && html`<p class="message bad" role="alert">${error.message}</p>`}
    ${!opened && !error && html`<p class="note">Loading…</p>`}
    ${opened && html`<${Fields} node=${opened.node} lease=${opened.pair?.lease} />`}
  <//>`;
}

function checkEditable(stored) {
  if (!stored.node || stored.node.dir) throw new Error("This key no longer exists.");
  if (kindOf(stored.node.value) === "binary") throw new Error("Binary values cannot be edited as text.");
  return stored;
}

function Fields({ node, lease }) {
  const text = useRef();
  // `useEffect` would run after the next paint, when the user may be typing in another field.
  useLayoutEffect(() => {
    if (node) text.current.focus();
  }, []);
  const expires = node?.ttl !== undefined;
  return html`
    <label>Value <textarea name="value" rows="12" spellcheck=${false} defaultValue=${node?.value} ref=${text}></textarea></label>
    ${lease ? html`<p class="note">The key stays on its lease <code>${lease}</code>, and expires with it.</p>`
    : html`<label>Time to live, in seconds <small>(${expires && "untouched: the key keeps its own; "}empty: does not expire)</small>
      <input name="ttl" type="number" min="1" defaultValue=${expires ? Math.max(1, node.ttl) : ""}
        onInput=${(event) => { event.target.dataset.isTyped = "true"; }} /></label>`}`;
}

/** The field also accepts numbers such as 1e3. */
function ttlOf({ ttl }) {
  return ttl.value && String(ttl.valueAsNumber);
}

export function DeleteDialog({ monitor, node, onClose }) {
  const [shown] = useState(node);
  const remove = (_, progress) => new Editor(monitor, shown.key, shown.isDir).delete(shown, progress);
  return html`<${Dialog} title="Delete ${shown.key}?" action="Delete" run=${remove} onClose=${onClose}>
    <p>${shown.isDir ? "Only an empty directory is deleted." : "Everybody who watches this key will notice."}</p>
  <//>`;
}

/** A dialog that closes when `run` has succeeded. `run` gets the fields of the form by their names. */
function Dialog({ title, action, run, warning, onClose, children }) {
  const element = useRef();
  const closed = useMemo(() => new AbortController(), []);
  const [{ isRunning, isInDoubt, error }, setState] = useState({});
  useEffect(() => {
    const dialog = element.current;
    dialog.showModal();
    return () => {
      closed.abort();
      dialog.close(); // returns the focus to the button that opened the dialog
    };
  }, []);
  const submit = async (event) => {
    event.preventDefault();
    setState({ isRunning: true });
    try {
      await run(event.target.elements, { signal: closed.signal, onDoubt: () => setState({ isRunning: true, isInDoubt: true }) });
      if (!closed.signal.aborted) onClose();
    } catch (error) {
      setState(({ isInDoubt }) => ({ error, isInDoubt: isInDoubt && !(error instanceof Conflict) }));
    }
  };
  return html`<dialog ref=${element} onClose=${onClose} aria-labelledby="dialog-title">
    <form onSubmit=${submit}>
      <h2 id="dialog-title">${printable(title)}</h2>
      ${warning && !isRunning && !error && html`<p class="message warning" role="status">${warning}</p>`}
      <fieldset disabled=${isRunning}>${children}</fieldset>
      ${error && html`<p class="message bad" role="alert">${explain(error)}
        ${!isInDoubt && ` Nothing was ${action.toLowerCase()}d.`}</p>`}
      ${isInDoubt && html`<p class="message warning" role="status">The cluster has not confirmed the change, but may have made it.
        ${" "}${isRunning ? "The page keeps trying to find out." : "Close this dialog, and look at the key."}</p>`}
      <div class="actions">
        <button type="submit" class="primary" disabled=${isRunning || !run}>${action}</button>
        <button type="button" onClick=${onClose}>${isRunning ? "Close" : "Cancel"}</button>
      </div>
    </form>
  </dialog>`;
}

function explain(error) {
  if (error.code === DIRECTORY_NOT_EMPTY) return "The directory is not empty. Delete its keys first.";
  return error.message.replace(/\.?$/, ".");
}
