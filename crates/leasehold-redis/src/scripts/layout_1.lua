-- Included before the scripts that may meet data of layout 1.

-- Takes the place of a lease's record of layout 1. Programs of that layout cannot read it, and so cannot acquire.
local TOMBSTONE = 'migrated to layout 2: do not remove this key, upgrade the program'

-- Whether a key of layout 1 contains a fence mark, or the record of a lease, which has several lines.
local function is_layout_1(key, value)
  return type(value) == 'string' and (find(value, '\n', 1, true) or find(key, '}:gate:', 1, true))
end
