-- Lets each write of an opened resource run at most once, and not after it was settled. This follows fence.lua.
--
-- KEYS[2]: the record of requests. ARGV[3]: the step. ARGV[4]: the term's identity. ARGV[5]: the request's number.
-- ARGV[6]: how many other leases the work holds. Their marks follow in KEYS, and their tokens in ARGV. A reply that
-- refuses one of these has its position, from 1, as a third field.
--
-- The record has four fields of 16 characters, and then one bit for each number, which is set once that is spent.
-- The fields are the term, the number of the first bit, the term before it, and the highest number that one spent.
--
-- Further replies:
--   {'spent'}           the write has run before, or was settled
--   {'lost'}            the record is missing, or is that of another term
--   {'record', error}   reading or writing the record has failed

local HEADER_BYTES = 64
-- At least this many numbers below the highest are remembered. Older ones count as spent.
local WINDOW = 65536
local step, term, number = ARGV[3], string.sub(redis.sha1hex(ARGV[4]), 1, 16), tonumber(ARGV[5])
local others = tonumber(ARGV[6])
-- Where the keys and the arguments of the user begin.
local first_key, first_arg = 3 + others, 7 + others

local function check_all()
  local refusal = check(KEYS[1], ARGV[1])
  if refusal then return refusal end
  for i = 1, others do
    refusal = check(KEYS[2 + i], ARGV[6 + i])
    if refusal then return {refusal[1], refusal[2] or '', i} end
  end
end

local function read_record()
  local header = redis.call('GETRANGE', KEYS[2], 0, HEADER_BYTES - 1)
  return {
    term = string.sub(header, 1, 16),
    first = tonumber(string.sub(header, 17, 32)) or 0,
    former_term = string.sub(header, 33, 48),
    former_highest = tonumber(string.sub(header, 49, 64)) or 0,
  }
end

local function save(record, bits)
  local header = string.format('%16s%16d%16s%16d', record.term, record.first, record.former_term, record.former_highest)
  redis.call('SET', KEYS[2], header .. bits)
end

-- Returns whether the number was still unspent.
local function spend(record)
  if number < record.first then return false end
  if number - record.first >= 2 * WINDOW then
    local old_bytes = math.floor((number - record.first - WINDOW) / 8)
    record.first = record.first + 8 * old_bytes
    save(record, redis.call('GETRANGE', KEYS[2], HEADER_BYTES + old_bytes, -1))
  end
  return redis.call('SETBIT', KEYS[2], 8 * HEADER_BYTES + number - record.first, 1) == 0
end

local function highest_spent(record)
  local bits = redis.call('GETRANGE', KEYS[2], HEADER_BYTES, -1)
  local highest, last_byte = record.first + 8 * #bits - 1, string.byte(bits, -1) or 0
  while last_byte > 0 and last_byte % 2 == 0 do highest, last_byte = highest - 1, last_byte / 2 end
  return highest
end

local function is_from_replica(message)
  return string.find(message, 'READONLY', 1, true)
end

local steps = {}

function steps.open()
  local record = read_record()
  if record.term ~= term then
    record = {term = term, first = 0, former_term = record.term, former_highest = highest_spent(record)}
    save(record, '')
  end
  -- No request has the number 0. Spending it shows a missing right before the first write does.
  spend(record)
  return {'done'}
end

function steps.read()
  -- A replica may lag. This write changes nothing, since the mark exists, but a replica refuses it.
  local refusal = redis.pcall('SET', KEYS[1], ARGV[1], 'NX')
  if refusal and refusal.err and is_from_replica(refusal.err) then return {'mark', refusal.err} end
  return run(first_key, first_arg)
end

function steps.write()
  local record = read_record()
  if record.term ~= term then return {'lost'} end
  if not spend(record) then return {'spent'} end
  return run(first_key, first_arg)
end

function steps.settle()
  local record = read_record()
  if record.term ~= term then return {'lost'} end
  spend(record)
  return {'done'}
end

-- Succeeds only if the write has not run, and never will.
function steps.cancel()
  local record = read_record()
  if record.term == term and spend(record) then return {'done'} end
  if record.term ~= term and record.former_term == term and number > record.former_highest then return {'done'} end
  return {'spent'}
end

-- A key of the wrong type concerns one lease on all replicas, so it does not fail a probe.
local function is_refusal(reply)
  return type(reply) == 'table' and reply.err and not string.find(reply.err, 'WRONGTYPE', 1, true)
end

-- Its writes change nothing, but a replica and a full server refuse them. A record begins with a zero bit.
function steps.probe()
  local mark, record = redis.pcall('GET', KEYS[1]), redis.pcall('GETRANGE', KEYS[2], 0, 0)
  if is_refusal(mark) then return {'record', mark.err} end
  if is_refusal(record) then return {'record', record.err} end
  local reply = redis.pcall('SET', KEYS[1], '', mark and 'NX' or 'XX')
  if not is_refusal(reply) and type(record) == 'string' and record ~= '' and string.byte(record) < 128 then
    reply = redis.pcall('SETBIT', KEYS[2], 0, 0)
  end
  return is_refusal(reply) and {'record', reply.err} or {'done'}
end

-- A full server must still let a term free its memory, but take no new data and no new record.
local function must_pass_full_server()
  if step == 'write' then return ARGV[first_arg] == 'DEL' or ARGV[first_arg] == 'HDEL' end
  return step ~= 'read' and step ~= 'probe' and read_record().term ~= ''
end

local done, reply = pcall(function()
  -- The server applies maxmemory only to a script's first write. This one changes nothing, and is always allowed.
  if must_pass_full_server() then redis.pcall('PERSIST', KEYS[2]) end
  -- A term cancels a write also after its token was refused, and a probe has no token.
  return step ~= 'cancel' and step ~= 'probe' and check_all() or steps[step]()
end)
if not done then reply = {'record', message_of(reply)} end
-- A client of a Cluster looks for the new primary only if the whole script fails in this way.
if (reply[1] == 'mark' or reply[1] == 'record') and is_from_replica(reply[2]) then
  return redis.error_reply('READONLY this server is a replica')
end
return reply
