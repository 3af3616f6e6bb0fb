import { render } from "preact";
import { App } from "./app";
import { followSession } from "./session";

followSession();
render(<App />, document.getElementById("app") ?? document.body);
