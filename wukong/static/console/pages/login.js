import { html, useEffect, useRef, useState } from "../view.js";
import { post } from "../api.js";
import { t } from "../i18n.js";
import { Field, Form } from "../ui.js";

export function Login({ session, onLogin, tools }) {
  const [byName, setByName] = useState(false);
  const [error, setError] = useState("");
  const place = useRef(null);
  useEffect(() => place.current.querySelector("input").focus(), [byName]);
  // A link that is pasted into this tab fails while the page is open.
  useEffect(() => setError(session.fault ?? ""), [session.fault]);
  const login = async (values) => {
    setError("");
    try {
      onLogin(await post("/web/login", values));
    } catch (failure) {
      setError(failure.message);
    }
  };
  const hint = session.has_token
    ? t("managerToken for full access, manager.readonlyToken for read access.")
    : t("The content of operator.token in the node's data directory.");
  return html`<div class="login">
    <main ref=${place} tabindex="-1">
      <div class="card">
        <div class="brand"><img src="static/icon.svg" alt="" width="32" height="32" /> <h1>${t("Wukong console")}</h1></div>
        <${Form} onSubmit=${login} key=${byName}>
          ${!byName && !session.has_token && html`
            <p>${t("No manager token is set. Run this on the node's machine, and open the link that it prints:")}</p>
            <pre class="command">wukong console</pre>`}
          ${!byName && html`
            <${Field} label=${session.has_token ? t("Manager token") : t("Operator token")} name="token" type="password" required autocomplete="current-password" hint=${hint} />`}
          ${byName && html`
            <${Field} label=${t("Name")} name="username" required autocomplete="username" />
            <${Field} label=${t("Password")} name="password" type="password" required autocomplete="current-password" />`}
          ${error && html`<div class="notice bad" role="alert">${t(error)}</div>`}
          <button type="submit" class="primary wide">${t("Log in")}</button>
        <//>
        <button class="quiet link" onClick=${() => { setError(""); setByName(!byName); }}>
          ${byName ? t("Log in another way") : t("Log in with an account")}
        </button>
      </div>
      ${tools}
    </main>
  </div>`;
}
