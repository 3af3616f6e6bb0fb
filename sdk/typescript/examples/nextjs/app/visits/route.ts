import { ringfort } from "../../lib/ringfort";

export async function GET(): Promise<Response> {
  const visits = await ringfort.get("visits");
  return Response.json({ visits: Number(visits?.value ?? 0) });
}

export async function POST(): Promise<Response> {
  const visits = await ringfort.increment("visits");
  return Response.json({ visits: Number(visits) });
}
