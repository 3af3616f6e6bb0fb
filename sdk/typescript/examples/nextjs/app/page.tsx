import { ringfort } from "../lib/ringfort";

export default async function Page() {
  const banner = await ringfort.get("banner");
  return <h1>{banner?.value.text() ?? "Welcome"}</h1>;
}
