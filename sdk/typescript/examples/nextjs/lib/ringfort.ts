import { Client } from "ringfort";

// `next dev` loads this module again after each edit. The global variable keeps the one client.
const shared = globalThis as { ringfort?: Client };
shared.ringfort ??= new Client();

export const ringfort = shared.ringfort;
