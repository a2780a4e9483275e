-- Compares and swaps permanent entries, which are strings, each independently. No key may occur twice.
--
-- KEYS: the entries. Their keys in layout 1, if those are declared. Their attachments, unless those are kept. Perhaps an
--       index, which is a set of names, and the hash for users without rights on sets.
-- ARGV: the number of swaps and their options, as one byte each, and behind them the suffix of the keys' channels.
--       The ttl in ms, 0 for none. The session and perhaps the guard of `run.lua`, or nothing to delete the entries.
--       Then for each swap: its new version, and its value. The version that the entry must have, if the condition needs one.
--       Its name, if there is an index. Its attachment, if that is put. Its key in layout 1, if that is checked but not declared.
-- Returns the time in ms if all changes were made; otherwise the answer of the only swap, or a list with that of each.
-- An answer is the time if the change was made; otherwise {the time, the current state or 0 for data in layout 1}, `unseen`
-- if the session is not seen, that of `run.lua`, or an error. An error after a write that stays begins with `PARTIAL`.
--
-- Only a batch passes several swaps, and only it includes `together.lua`. Nothing here may raise an error, which would hide the
-- writes of the other swaps.

local count, condition, attachment, layout_1, is_declared, is_lease, publishes = string.byte(ARGV[1], 1, 7)
-- The values of the first three options. `NOT_LIVE` and `LIVE` also need a version. The other options are 0 or 1.
local ALWAYS, ABSENT, NOT_LIVE, LIVE = 0, 1, 2, 3
local KEEP, PUT, DELETE = 0, 1, 2
local IGNORE, CHECK, TOMBSTONE_TOO = 0, 1, 2

-- How many keys precede the attachments, and the index.
local attachments = count + is_declared * count
local index = attachment == KEEP and attachments or attachments + count
local set, hash = KEYS[index + 1], KEYS[index + 2]
-- How many arguments a swap has, and which of them is its name.
local width, name = (#ARGV - 3) / count, condition > ABSENT and 4 or 3
local ttl, session, guard = ARGV[2], sub(ARGV[3], 1, 16), sub(ARGV[3], 17)
local doubt = guard ~= '' and distrust(guard)
-- A released lease expires now, so that `prune` finds the end of its use.
local ends = format(' %013d ', ttl ~= '0' and now + ttl + 1 or is_lease == 1 and now or 0)

local values, are_absent, are_old_absent
if count > 1 then values, are_absent, are_old_absent = read_together(KEYS, count, attachments, condition == ABSENT) end

-- Compare, and delete. `entries` gets the text of each swap that is to write, and `failures` the answer of each that has
-- failed. Like a reply without an error, a string has no field `err`.
-- A list that grows is slow, so `entries` begins as a copy of the right length.
local entries, failures, is_unseen = {unpack(KEYS, 1, count)}, {}, nil
for i = 1, count do
  local key, at, entry = KEYS[i], 3 + (i - 1) * width, false
  -- MGET does not tell a missing key from one of another type.
  local found = not are_absent and (values and values[i] or pcall('GET', key))
  local old = layout_1 ~= IGNORE and not are_old_absent and (is_declared == 1 and KEYS[count + i] or ARGV[at + width])
  local record = old and pcall('GET', old)
  local version = found and not found.err and sub(found, 1, 16)
  local is_in_time = version and not is_expired(found)
  local orphaned = is_in_time and is_orphaned(found)
  local state = not found and ABSENT or is_in_time and not orphaned and LIVE or NOT_LIVE

  if found and found.err then
    failures[i] = found
  elseif record and is_layout_1(old, record) then
    failures[i] = {now, 0}
  elseif orphaned and orphaned ~= true then
    failures[i] = orphaned
  elseif condition ~= ALWAYS and (condition ~= state or found and version ~= ARGV[at + 3]) then
    failures[i] = {now, shown(found)}
  elseif doubt then
    failures[i] = doubt
  elseif session == '' then
    local done = pcall('DEL', key)
    if type(done) == 'table' then
      failures[i] = done
    else
      if attachment == DELETE then pcall('DEL', KEYS[attachments + i]) end
      if record == TOMBSTONE then pcall('DEL', old) end
      if set then
        -- A name that stays in an index is not listed, because it has no entry.
        pcall('SREM', set, ARGV[at + name])
        pcall('HDEL', hash, ARGV[at + name])
      end
    end
  else
    local before = version and #version == 16 and version or NONE
    entry = ARGV[at + 1] .. ends .. before .. ' ' .. session .. '\n' .. ARGV[at + 2]
    if is_unseen == nil then is_unseen = session ~= NONE and is_orphaned(entry) end
    if is_unseen then entry, failures[i] = false, is_unseen == true and 'unseen' or is_unseen end
  end
  entries[i] = entry
end

local are_written, are_indexed
if count > 1 then are_written, are_indexed = write_together(KEYS, ARGV, entries, set, 3 + name, width) end

-- Write. Once a full server has accepted a write, it would let the later swaps exceed its limit. So they get its refusal.
local suffix, refusal = sub(ARGV[1], 8), nil
for i = 1, count do
  local key, at, entry = KEYS[i], 3 + (i - 1) * width, entries[i]
  local done = entry and not are_written and (refusal or pcall('SET', key, entry))
  if done and done.err and not refusal and is_full(done) then
    refusal = done
    -- A full server refuses only new claims. A sweep that frees memory must first write the floor, which has a ttl too.
    local found = pcall('GET', key)
    if ttl == '0' or is_lease == 0 or found and not is_expired(found) and not is_orphaned(found) then
      done = pcall('DEL', key)
      if type(done) == 'number' then done = pcall('SET', key, entry) end
    end
  end

  if done and done.err then
    failures[i] = done
  elseif entry then
    if layout_1 == TOMBSTONE_TOO then
      pcall('SET', is_declared == 1 and KEYS[count + i] or ARGV[at + width], TOMBSTONE, 'NX')
    end
    done = set and not are_indexed and pcall('SADD', set, ARGV[at + name])
    if done and type(done) == 'table' then done = pcall('HSET', hash, ARGV[at + name], '') end
    if done and type(done) == 'table' then
      failures[i] = type(pcall('DEL', key)) == 'table' and {err = 'PARTIAL ' .. done.err} or done
    else
      -- If a deleted attachment remains, it is never read, because the entry no longer refers to it.
      if attachment == DELETE then pcall('DEL', KEYS[attachments + i]) end
      done = attachment == PUT and pcall('SET', KEYS[attachments + i], ARGV[at + name + (set and 1 or 0)])
      if done and done.err then failures[i] = {err = 'PARTIAL ' .. done.err} end
      -- If the user may not publish, the change was still made.
      if publishes == 1 then pcall('PUBLISH', key .. suffix, entry) end
    end
  end
end

if count == 1 or not next(failures) then return failures[1] or now end
for i = 1, count do failures[i] = failures[i] or now end
return failures
