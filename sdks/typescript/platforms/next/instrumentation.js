export async function register() {
  if (process.env.NEXT_RUNTIME === "nodejs") {
    const codeq = await import("codeq");
    new codeq.Codeq().worker({ double: (number) => number * 2 });
  }
}
