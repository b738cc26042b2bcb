import { render } from "preact";

import { App } from "./app";
import { Callback } from "./pages/sign-in";
import { listen } from "./router";
import { isCallback } from "./sso";
import "./styles/tokens.css";
import "./styles/base.css";
import "./styles/parts.css";
import "./styles/pages.css";
import { showTips } from "./ui/tip";

const root = document.getElementById("app");
if (root !== null) {
  listen();
  showTips();
  render(isCallback ? <Callback /> : <App />, root);
}
