-- Included before the script that writes grants: whether the client trusts this run of the server. See `trust.rs`.

-- The server's tag, or false if it does not answer INFO. A batch asks once.
local tag

-- `guard` has 13 digits for the time until which the last check lasts, and then the tags that the client trusts.
-- Returns nothing if the write may go on, and otherwise the answer: {the time, `run`, the server's INFO if it has one}.
local function distrust(guard)
  local left = sub(guard, 1, 13) - now
  -- If more than the lifetime of a check is left, the clock was set back.
  if left > 0 and left <= 5 then return end
  if tag == nil then
    local server = pcall('INFO', 'server')
    local run = type(server) == 'string' and string.match(server, '\nrun_id:(%w+)')
    local memory = run and pcall('INFO', 'memory')
    local policy = type(memory) == 'string' and string.match(memory, '\nmaxmemory_policy:(%S+)')
    local evicts = policy and policy ~= 'noeviction' and sub(policy, 1, 9) ~= 'volatile-'
      and not find(memory, '\nmaxmemory:0\r', 1, true)
    tag = run and sub(run, 1, 8) .. (evicts and '!' or '.') or false
  end
  if not tag then return {now, 'run', ''} end
  if not find(guard, tag, 14, true) then return {now, 'run', pcall('INFO')} end
end
