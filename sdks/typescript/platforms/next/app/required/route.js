const { Codeq } = require("codeq");

const codeq = new Codeq();

export async function POST() {
  const task = await codeq.create("double", 21);
  return Response.json(await task.result());
}
