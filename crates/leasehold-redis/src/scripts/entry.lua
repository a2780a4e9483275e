-- Included before each of the other scripts: the format of an entry, and whether it is live.
--
-- An entry is a line `VERSION UNTIL BEFORE SESSION`, and then its value. The words have 16, 13, 16 and 16 characters:
-- its version; when it expires, in ms of the server's time; its previous version, or, for a field, when it was created;
-- and the session that it ends with. A missing word is written as dashes.

local call, pcall, sub, find, format = redis.call, redis.pcall, string.sub, string.find, string.format
local NONE = '----------------'
local time = call('TIME')
local now = time[1] * 1000 + time[2] / 1000

local function is_expired(entry)
  return (tonumber(sub(entry, 18, 30)) or 0) <= now
end

-- Whether an entry ends with a session that has no subscriber: true, false, or an error if this is unknown.
local function is_orphaned(entry)
  local session = sub(entry, 49, 64)
  if session == NONE then return false end
  local seen = pcall('PUBSUB', 'NUMSUB', string.match(KEYS[1], '^[^{]*') .. 'session:' .. session)
  return seen.err and seen or seen[2] == 0
end

-- An entry in the format of an answer: its text, inside a list if its session is not seen.
local function shown(entry)
  if type(entry) ~= 'string' or is_expired(entry) then return entry end
  local orphaned = is_orphaned(entry)
  if type(orphaned) == 'table' then return orphaned end
  return orphaned and {entry} or entry
end

-- Whether the server refused a write because its memory is full. It does so only until a script has written something.
-- So a write that must succeed first deletes the key, and then creates it again.
local was_full = false
local function is_full(done)
  local full = type(done) == 'table' and done.err and find(done.err, 'OOM command not allowed', 1, true)
  was_full = was_full or full
  return full
end

-- Takes the place of a lease's record of layout 1. Programs of that layout cannot read it, and so cannot acquire.
local TOMBSTONE = 'migrated to layout 2: do not remove this key, upgrade the program'

-- Whether a key of layout 1 contains a fence mark, or the record of a lease, which has several lines.
local function is_layout_1(key, value)
  return type(value) == 'string' and (find(value, '\n', 1, true) or find(key, '}:gate:', 1, true))
end
