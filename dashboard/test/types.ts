/** `npm run types`: writes `src/types.ts`. Build the server first. */
import { writeFileSync } from "node:fs";

import { TYPES_FILE, generateTypes } from "./support/types.ts";

writeFileSync(TYPES_FILE, await generateTypes());
