// The `toLocale` methods of dates. They are large, so the build adds them only if code names one.

import { localizeDates } from "./date-format.ts";

localizeDates();
