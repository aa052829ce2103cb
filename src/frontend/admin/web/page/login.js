// Users and their rights: the login, and what the page shows to a user who may not read everything.

import { printable } from "./lib/format.js";
import { html, useState } from "./lib/ui.js";

/** Asks for a user name and a password. They are kept in memory until the page is closed. */
export function Login({ client }) {
  const [error, setError] = useState(null);
  const [isRunning, setRunning] = useState(false);
  const submit = async (event) => {
    event.preventDefault();
    const form = new FormData(event.target);
    setRunning(true);
    try {
      await client.logIn({ name: form.get("user"), password: form.get("password") });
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

/** Shows why a view cannot read the keys. A user who may not read all keys chooses the directory of all views here. */
export function Scope({ client, error }) {
  const { directory, caller: { user, directories } } = client;
  const open = (event) => {
    event.preventDefault();
    client.setDirectory(new FormData(event.target).get("directory"));
  };
  return html`
    ${client.isRestricted && html`<form class="scope" onSubmit=${open}>
      <label>Directory <input name="directory" required defaultValue=${directory || "/"} spellcheck=${false} /></label>
      <button type="submit">Open</button>
      <span class="note">${user} may read ${directories.length === 0 && "no whole directory"}</span>
      ${directories.map((path) => html`<button type="button" class="quiet" aria-pressed=${path === directory}
        onClick=${() => client.setDirectory(path)}>${printable(path)}/</button>`)}
      <a href="#/v3/keys">All keys that ${user} may read</a>
    </form>`}
    ${error && html`<p class="message bad" role="alert">${error.message}</p>`}`;
}
