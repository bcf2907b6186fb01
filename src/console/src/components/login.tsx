import { useSubmit } from "./dialog.tsx";
import { Field, Notice } from "./parts.tsx";

export function LoginForm({
  title,
  logIn,
}: {
  title: string;
  logIn: (name: string, password: string) => Promise<void>;
}) {
  const { isBusy, error, onSubmit } = useSubmit(({ text }) => logIn(text("name"), text("password")));
  return (
    <form class="card login" onSubmit={onSubmit}>
      <h1>{title}</h1>
      <Field label="User">
        <input name="name" autocomplete="username" required autofocus />
      </Field>
      <Field label="Password">
        <input name="password" type="password" autocomplete="current-password" />
      </Field>
      {error && <Notice kind="bad">{error}</Notice>}
      <button class="primary" disabled={isBusy}>
        Log in
      </button>
      <p class="muted">
        To use a client certificate instead, run <code>quoratectl console</code>.
      </p>
    </form>
  );
}
