import { post } from "../backend";
import { FieldForm } from "./FieldForm";

export function Login({ onLogin }: { onLogin: () => void }) {
  const logIn = (name: string) => post("login", { name }).then(() => onLogin());
  return (
    <main className="login">
      <img src="/icon.svg" alt="" width={48} height={48} />
      <h1>Welcome to Team chat</h1>
      <p>Choose any name. Alice is the moderator.</p>
      <FieldForm label="Your first name" action="Log in" autoFocus onSubmit={logIn} />
      <small>This example has no passwords, so anyone can use any name.</small>
    </main>
  );
}
