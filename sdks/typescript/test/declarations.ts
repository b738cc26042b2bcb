/** Reads the types that modules export. */
import ts from "typescript";

export interface Declarations {
  checker: ts.TypeChecker;
  exports: Map<string, ts.Symbol>;
}

/** Reads only the smallest library, because the names of members do not depend on the others. */
export function readDeclarations(files: string[]): Declarations {
  const options = { strict: true, module: ts.ModuleKind.NodeNext, lib: ["lib.es5.d.ts"], types: [] };
  const program = ts.createProgram(files, options);
  const checker = program.getTypeChecker();
  const modules = files.map((file) => checker.getSymbolAtLocation(program.getSourceFile(file)!)!);
  const symbols = modules.flatMap((module) => checker.getExportsOfModule(module));
  return { checker, exports: new Map(symbols.map((symbol) => [symbol.name, symbol])) };
}
