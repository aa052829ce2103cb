// Users and their rights: the login, and what the page shows to a user who may not read everything.

import { html, useState, useStore } from "./lib/ui.js";

/** Asks for a user name and a password. They are kept in memory until the page is closed. */
export function Login({ client }) {
  const [error, setError] = useState(null);
  const [isRunning, setRunning] = useState(false);
  const submit = async (event) => {
    event.preventDefault();
    const form = new FormData(event.target);
    setRunning(true);
    try {
      await client.login(form.get("user"), form.get("password"));
    } catch (failure) {
      setError(failure.isRefusal ? "The cluster does not accept this name and password." : failure.message);
      setRunning(false);
    }
  };
  return html`<form class="login" onSubmit=${submit} aria-labelledby="login-title">
    <h1 id="login-title">Log in</h1>
    <p class="note">This cluster is only for its users.</p>
    <label>User <input name="user" required autofocus autocomplete="username" autocapitalize="none" spellcheck=${false} /></label>
    <label>Password <input name="password" type="password" autocomplete="current-password" /></label>
    ${error && html`<p class="message bad" role="alert">${error}</p>`}
    <button type="submit" class="primary" disabled=${isRunning}>Log in</button>
  </form>`;
}

/**
 * Shows why a view cannot read the keys. A user who may not read all keys can choose a directory, to
 * which all views are then limited.
 */
export function Scope({ client, error }) {
  const { directory } = useStore(client);
  const open = (event) => {
    event.preventDefault();
    client.setDirectory(`/${new FormData(event.target).get("directory").replace(/^\/+/, "")}`);
  };
  if (error?.isRefusal) {
    return html`<form class="message warning scope" onSubmit=${open}>
      <span role="alert"><strong>${error.message}.</strong> Open a directory that this user may read:</span>
      <input name="directory" required placeholder="/services/web" aria-label="Directory" spellcheck=${false} />
      <button type="submit">Open</button>
    </form>`;
  }
  return html`
    ${error && html`<p class="message bad" role="alert">${error.message}</p>`}
    ${directory && html`<p class="note">Only keys in <code>${directory}</code>.
      <button type="button" class="quiet" onClick=${() => client.setDirectory("")}>Show all</button></p>`}`;
}
