-- Compares and swaps a permanent entry, which is a string.
--
-- KEYS: the entry; optionally its attachment; optionally an index, which is a set of names, and the hash for users
--       without rights on sets. Last, perhaps, the lease's key in layout 1.
-- ARGV: the version that it must have, and behind it 1 if it must be live, else 0; or `-` for no entry, `*` for any.
--       Its new version. Its ttl in ms, 0 for none. `SESSION`, a line break and its value; nothing to delete it.
--       The lease's key in layout 1, behind `?` to check it or `!` to leave a tombstone too; or nothing.
--       Perhaps: the attachment, as nothing to keep it, `-` to delete it, `=` and its bytes. The name for the index. The channel
--       on which it is published, nothing for none; without this argument it is the entry's key.
-- Returns the time in ms if the change was made; otherwise {the time, the current state or 0 for data in layout 1},
-- or `unseen` if its session is not seen. An error after a write that stays begins with `PARTIAL`.

local key, expected, ttl, text = KEYS[1], ARGV[1], ARGV[3], ARGV[4]
local found = call('GET', key)
local attachment, name, channel = ARGV[6], ARGV[7], ARGV[8]
local old = sub(ARGV[5], 2)
local record = old ~= '' and pcall('GET', old)
if is_layout_1(old, record) then return {now, 0} end
local is_live = found and not is_expired(found)
if is_live then
  local orphaned = is_orphaned(found)
  if type(orphaned) == 'table' then return orphaned end
  is_live = not orphaned
end
local version = found and sub(found, 1, 16)
if expected ~= '*' and expected ~= (found and version .. (is_live and '1' or '0') or '-') then
  return {now, shown(found)}
end
if text == '' then
  call('DEL', key)
  if attachment == '-' then call('DEL', KEYS[2]) end
  if record == TOMBSTONE then call('DEL', old) end
  if name and name ~= '' then
    -- A name that stays in an index is not listed, because it has no entry.
    pcall('SREM', KEYS[3], name)
    pcall('HDEL', KEYS[4], name)
  end
  return now
end

local ends = ttl == '0' and '0000000000000' or format('%013d', now + ttl + 1)
-- A released lease expires now, so that `prune` finds the end of its use.
local is_lease = sub(key, -7) == '}:lease'
if ttl == '0' and is_lease then ends = format('%013d', now) end
local entry = ARGV[2] .. ' ' .. ends .. ' ' .. (found and #version == 16 and version or NONE) .. ' ' .. text
local orphaned = is_orphaned(entry)
if orphaned then return type(orphaned) == 'table' and orphaned or 'unseen' end

local done = pcall('SET', key, entry)
-- A full server refuses only new claims. A sweep that frees memory must first write the floor, which has a ttl too.
if is_full(done) and (is_live or ttl == '0' or not is_lease) then
  call('DEL', key)
  done = pcall('SET', key, entry)
end
if done.err then return done end

if not record and sub(ARGV[5], 1, 1) == '!' then pcall('SET', old, TOMBSTONE) end
if name and name ~= '' then
  local indexed = pcall('SADD', KEYS[3], name)
  if type(indexed) == 'table' then indexed = pcall('HSET', KEYS[4], name, '') end
  if type(indexed) == 'table' then
    if type(pcall('DEL', key)) == 'table' then return {err = 'PARTIAL ' .. indexed.err} end
    return indexed
  end
end
-- If a deleted attachment remains, it is never read, because the entry no longer refers to it.
if attachment == '-' then pcall('DEL', KEYS[2])
elseif attachment and attachment ~= '' then call('SET', KEYS[2], sub(attachment, 2)) end
-- If the user may not publish, the change was still made.
if channel ~= '' then pcall('PUBLISH', channel or key, entry) end
return now
